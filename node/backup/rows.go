package backup

import (
	"iter"

	"tidal/node/api"
)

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
