package backup

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"tidal/node/api"
)

// ErrChain is wrapped by errors about backups that do not follow each other.
var ErrChain = errors.New("the chain of backups is broken")

// Chain is a full backup and the incremental backups that follow it, oldest first. It
// represents the tables of its last file.
type Chain []*File

// Check returns an error unless each file follows the one before it.
func (c Chain) Check() error {
	for i, f := range c {
		switch {
		case i == 0 && f.Base != "":
			return fmt.Errorf("%w: %s is incremental, and its base with the checksum %.12s is missing", ErrChain, f.Name, f.Base)
		case i == 0:
			continue
		case f.Base == "":
			return fmt.Errorf("%w: %s is a full backup, and does not follow %s", ErrChain, f.Name, c[i-1].Name)
		case f.Base != c[i-1].SHA256:
			return fmt.Errorf("%w: %s follows the backup with the checksum %.12s, and %s has %.12s", ErrChain, f.Name, f.Base, c[i-1].Name, c[i-1].SHA256)
		}
		for _, t := range f.Tables {
			if t.Incremental && !c[:i].has(t.Name) {
				return fmt.Errorf("%w: %s changes table %s, which %s lacks", ErrChain, f.Name, t.Name, c[i-1].Name)
			}
		}
	}
	return nil
}

// Sources returns the named tables for Restore; without names, all tables.
func (c Chain) Sources(names []string) ([]Source, error) {
	if err := c.Check(); err != nil || len(c) == 0 {
		return nil, err
	}
	for _, name := range names {
		if !c.has(name) {
			return nil, c.lacks(name)
		}
	}
	var sources []Source
	for _, t := range c.last().Tables {
		if len(names) == 0 || slices.Contains(names, t.Name) {
			source := Source{
				Name: t.Name, Replicas: t.Replicas, Rows: c.rows(t.Name),
				History: t.History, Revision: t.Revision, Time: t.Time, Leases: c.last().terms[t.Name],
			}
			c.last().Marks.ApplyTo(&source)
			sources = append(sources, source)
		}
	}
	return sources, nil
}

// lacks returns the error for a table that the chain does not have.
func (c Chain) lacks(name string) error {
	for _, gap := range slices.Concat(c.last().Missing, c.LeftOut()) {
		if gap.Table == name {
			return fmt.Errorf("%s has no table %s: %s", c.last().Name, name, gap.Reason)
		}
	}
	return fmt.Errorf("%s has no table %s", c.last().Name, name)
}

// LeftOut returns the tables that the chain mentions and does not restore, besides the missing ones of its last file.
func (c Chain) LeftOut() []Gap {
	if len(c) == 0 {
		return nil
	}
	reasons := map[string]string{}
	for _, name := range c.last().Excluded {
		reasons[name] = "not selected for " + c.last().Name
	}
	for i, f := range c[:len(c)-1] {
		// Release 0.2.0 did not record the selection.
		reason := fmt.Sprintf("dropped before %s, or not selected for it; the chain up to %s restores the older rows", c[i+1].Name, f.Name)
		for _, t := range f.Tables {
			reasons[t.Name] = reason
		}
	}
	for _, gap := range c.last().Missing {
		delete(reasons, gap.Table)
	}
	var gaps []Gap
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		if !c.has(name) {
			gaps = append(gaps, Gap{name, reasons[name]})
		}
	}
	return gaps
}

// Close closes all files.
func (c Chain) Close() {
	for _, f := range c {
		f.Close()
	}
}

func (c Chain) last() *File { return c[len(c)-1] }

func (c Chain) has(table string) bool { return len(c) > 0 && c.last().table(table) != nil }

// rows returns the rows of a table that the chain has.
func (c Chain) rows(table string) Rows {
	lines := c.last().rows(table)
	if !c.last().table(table).Incremental {
		return lines
	}
	return Apply(c[:len(c)-1].rows(table), lines)
}

// Knows reports whether a backup of the chain has a table, or records that it lacks it.
func (c Chain) Knows(table string) bool {
	return slices.ContainsFunc(c, func(f *File) bool {
		isStored := slices.ContainsFunc(f.Tables, func(t Table) bool { return t.Name == table })
		isMissing := slices.ContainsFunc(f.Missing, func(g Gap) bool { return g.Table == table })
		return isStored || isMissing || slices.Contains(f.Excluded, table)
	})
}

// Rows is a sequence of rows or changes in key order. A value is valid until the next
// element. An error is the last element.
type Rows = iter.Seq2[api.Change, error]

// Apply returns the rows of base after changes.
func Apply(base, changes Rows) Rows {
	return merge(base, changes, func(row, change *api.Change) (api.Change, bool) {
		if change == nil {
			return *row, true
		}
		return *change, !change.Delete
	})
}

// diff returns the changes that turn base into current.
func diff(base, current Rows) Rows {
	return merge(base, current, func(old, row *api.Change) (api.Change, bool) {
		if row == nil {
			return api.Change{Key: old.Key, Delete: true}, true
		}
		return *row, old == nil || !old.Same(row)
	})
}

// merge calls pick for each key of two sequences, with nil for the side that lacks the key,
// and yields the elements that pick keeps.
func merge(left, right Rows, pick func(l, r *api.Change) (_ api.Change, keep bool)) Rows {
	return func(yield func(api.Change, error) bool) {
		l := newCursor(left)
		r := newCursor(right)
		defer l.stop()
		defer r.stop()
		for l.err == nil && r.err == nil && (l.valid || r.valid) {
			a := l.unlessAfter(r)
			b := r.unlessAfter(l)
			if c, keep := pick(a, b); keep && !yield(c, nil) {
				return
			}
			if a != nil {
				l.advance()
			}
			if b != nil {
				r.advance()
			}
		}
		if l.err != nil {
			yield(api.Change{}, l.err)
		} else if r.err != nil {
			yield(api.Change{}, r.err)
		}
	}
}

// cursor is a position in a sequence.
type cursor struct {
	row   api.Change
	err   error
	valid bool // false after the last element
	next  func() (api.Change, error, bool)
	stop  func()
}

func newCursor(rows Rows) *cursor {
	c := &cursor{}
	c.next, c.stop = iter.Pull2(rows)
	c.advance()
	return c
}

func (c *cursor) advance() { c.row, c.err, c.valid = c.next() }

// unlessAfter returns the current row; nil at the end, or if other is at a lower key.
func (c *cursor) unlessAfter(other *cursor) *api.Change {
	if !c.valid || (other.valid && other.row.Key < c.row.Key) {
		return nil
	}
	return &c.row
}
