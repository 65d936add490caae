package revert

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
)

// Client is the part of *client.Client that a revert uses.
type Client interface {
	Rows(ctx context.Context, table string, o client.ScanOptions) iter.Seq2[api.Row, error]
	Lease(ctx context.Context, table string, id api.LeaseID) (api.TableLease, error)
	Log(ctx context.Context, table string, o client.LogOptions) (api.LogPage, error)
	Txn(ctx context.Context, table string, t api.Txn, o client.BatchOptions) (api.TxnResult, error)
}

// Revert describes the rows that go back to an earlier version.
type Revert struct {
	Client      Client
	Table       string
	Key, Prefix string      // at most one is set
	To, From    api.Version // the earlier version, and the one that the user sees
	SkipChanged bool        // leave out the rows that change after From, instead of stopping
	InParts     bool        // write small transactions even if all rows fit into one

	alive map[api.LeaseID]bool // as first seen, so that all passes agree
}

// Difference is a row that the two versions disagree on.
type Difference struct {
	Key      string
	Old, New *api.Row // nil: the version has no such row
	Skipped  string   // why the row stays as it is; "": it goes back

	bytes int // of its condition and its operation, in the JSON of a transaction; Parts.Add sets it
}

// Differences yields the differences in key order.
func (r *Revert) Differences(ctx context.Context) iter.Seq2[Difference, error] {
	return func(yield func(Difference, error) bool) {
		if err := r.compare(ctx, func(d Difference) bool { return yield(d, nil) }); err != nil {
			yield(Difference{}, err)
		}
	}
}

// CheckSelection refuses a key or a prefix that selects no row at either version, because it is probably misspelt.
func (r *Revert) CheckSelection(ctx context.Context) error {
	if r.Key == "" && r.Prefix == "" {
		return nil
	}
	old := r.scan(ctx, r.To)
	current := r.scan(ctx, r.From)
	defer old.stop()
	defer current.stop()

	if err := cmp.Or(old.err, current.err); err != nil || old.row != nil || current.row != nil {
		return err
	}
	return fmt.Errorf("%q selects no row, neither now nor at version %s; --prefix names all rows that begin with a text", cmp.Or(r.Key, r.Prefix), r.To)
}

// compare merges the scans of the two versions, which are both in key order, and yields each key whose rows differ.
func (r *Revert) compare(ctx context.Context, yield func(Difference) bool) error {
	old := r.scan(ctx, r.To)
	current := r.scan(ctx, r.From)
	defer old.stop()
	defer current.stop()

	for old.err == nil && current.err == nil && (old.row != nil || current.row != nil) {
		d := pair(old.row, current.row)
		if d.Old != nil {
			old.advance()
		}
		if d.New != nil {
			current.advance()
		}

		if d.Old != nil && d.New != nil && d.Old.Lease == d.New.Lease && bytes.Equal(d.Old.Value, d.New.Value) {
			continue
		}

		var err error
		if d.Skipped, err = r.reasonToSkip(ctx, &d); err != nil || !yield(d) {
			return err
		}
	}
	return cmp.Or(old.err, current.err)
}

// pair returns the rows of the lower key.
func pair(old, current *api.Row) Difference {
	switch {
	case current == nil || (old != nil && old.Key < current.Key):
		return Difference{Key: old.Key, Old: old}
	case old == nil || current.Key < old.Key:
		return Difference{Key: current.Key, New: current}
	}
	return Difference{Key: old.Key, Old: old, New: current}
}

// reasonToSkip protects locks and elections. A holder must not lose its row, and a former holder must not get it back.
func (r *Revert) reasonToSkip(ctx context.Context, d *Difference) (string, error) {
	leased := d.New != nil && d.New.Lease != 0
	switch {
	case isContender(d.Old), isContender(d.New):
		return "it belongs to a lock", nil
	case d.Old == nil && leased:
		return "it has a lease, and ends with it", nil
	case d.Old == nil || d.Old.Lease == 0:
		return "", nil
	case leased && d.New.Lease != d.Old.Lease:
		return "it has another lease", nil
	}

	alive, err := r.isAlive(ctx, d.Old.Lease)
	if err != nil || alive {
		return "", err
	}
	return "its lease has ended", nil
}

// isContender reports whether a row, which may be nil, holds a lock or waits for it.
func isContender(row *api.Row) bool {
	if row == nil {
		return false
	}
	slash := strings.LastIndexByte(row.Key, '/')
	return slash >= 0 && api.HistoryRow{Key: row.Key, Lease: row.Lease}.Contends(row.Key[:slash])
}

func (r *Revert) isAlive(ctx context.Context, id api.LeaseID) (bool, error) {
	if alive, known := r.alive[id]; known {
		return alive, nil
	}

	_, err := r.Client.Lease(ctx, r.Table, id)
	if err != nil && api.CodeOf(err) != api.CodeLeaseNotFound {
		return false, err
	}

	if r.alive == nil {
		r.alive = map[api.LeaseID]bool{}
	}
	r.alive[id] = err == nil
	return err == nil, nil
}

// cursor is a position in a scan.
type cursor struct {
	row  *api.Row // nil after the last one
	err  error
	only string // key; "": any
	next func() (api.Row, error, bool)
	stop func()
}

func (r *Revert) scan(ctx context.Context, at api.Version) *cursor {
	o := client.ScanOptions{Prefix: r.Prefix, At: at}
	if r.Key != "" {
		o.From = r.Key
		o.Limit = 1
	}
	c := &cursor{only: r.Key}
	c.next, c.stop = iter.Pull2(r.Client.Rows(ctx, r.Table, o))
	c.advance()
	return c
}

func (c *cursor) advance() {
	row, err, more := c.next()
	c.row = &row
	c.err = err
	if !more || (c.only != "" && row.Key != c.only) {
		c.row = nil
	}
}
