package etcdmove

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/inflight"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
)

// loadBytes is the size after which the lines of a load are sent on a fast network.
const loadBytes = 1 << 20

// fingerprint stands for a row in comparisons.
type fingerprint struct {
	value [sha256.Size]byte
	head  api.RowHead
}

func fingerprintOf(row *api.Change) fingerprint {
	f := fingerprint{value: sha256.Sum256(row.Value)}
	if row.Head != nil {
		f.head = *row.Head
	}
	return f
}

// keyspace has the rows of a table or an etcd by their keys.
type keyspace map[string]fingerprint

// differences returns the sorted keys that only one side has, or whose rows differ.
func (k keyspace) differences(other keyspace) (keys []string) {
	for key, f := range k {
		if theirs, ok := other[key]; !ok || theirs != f {
			keys = append(keys, key)
		}
	}
	for key := range other {
		if _, ok := k[key]; !ok {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// listKeys names the first of some keys.
func listKeys(keys []string) string {
	quoted := make([]string, len(keys))
	for i, key := range keys {
		quoted[i] = fmt.Sprintf("%.100q", key)
	}
	return phrase.FirstFew(quoted)
}

// readEtcd returns etcd's keys at a revision.
func (m *Move) readEtcd(ctx context.Context, revision int64) (keyspace, error) {
	rows := keyspace{}
	progress := m.StartProgress()
	defer progress.End()
	return rows, m.etcd.scan(ctx, revision, func(row *api.Change) error {
		rows[row.Key] = fingerprintOf(row)
		progress.Show(m.table+", comparing", int64(len(rows)))
		return nil
	})
}

// tableState is a table at one moment.
type tableState struct {
	api.Export

	rows   keyspace
	leases map[api.LeaseID]int64 // their TTLs
}

// openTable starts an export of the table through the first node that can. Only an export reads a closed table.
func (m *Move) openTable(ctx context.Context) (e *client.Export, err error) {
	for end := time.Now().Add(m.etcd.patience); ; {
		for _, endpoint := range m.tidal.Endpoints() {
			e, err = m.tidal.ExportWith(ctx, endpoint, m.table, client.ExportOptions{Revisions: true, Rate: math.MaxInt32})
			if refusal, ok := errors.AsType[*api.Error](err); err == nil || (ok && refusal.Outcome() == api.OutcomeDone) {
				return e, err
			}
		}
		if time.Now().After(end) || !sleep.For(ctx, retryPause) {
			return nil, orEnded(ctx, err)
		}
	}
}

// readTable reads the table. Unless it is nil, each gets every row, which is valid only during the call.
func (m *Move) readTable(ctx context.Context, each func(*api.Change)) (*tableState, error) {
	e, err := m.openTable(ctx)
	if err != nil {
		return nil, err
	}
	defer e.Close()
	s := &tableState{Export: e.Export, rows: keyspace{}, leases: map[api.LeaseID]int64{}}
	for _, term := range e.Terms {
		s.leases[term.ID] = term.TTL
	}
	for row, err := range e.Rows {
		if err != nil {
			return nil, orEnded(ctx, err)
		}
		s.rows[row.Key] = fingerprintOf(&row)
		if each != nil {
			each(&row)
		}
	}
	return s, nil
}

// loader writes into a closed table, and knows what that holds.
type loader struct {
	*tableState

	tidal  *client.Client
	window *inflight.Window
	lines  []byte
	count  int // of lines
}

// endedTTL is the TTL of a lease until the switch sets the real one. A lease that has ended by then keeps it, and expires
// without rows when the table has opened.
const endedTTL = 2

// put writes a row, unless the table has it. One flush must not both put and delete a key.
func (l *loader) put(ctx context.Context, row *api.Change) error {
	f := fingerprintOf(row)
	if l.rows[row.Key] == f {
		return nil
	}
	if err := checkSize(row); err != nil {
		return refusef(limitsHint, "%v", err)
	}
	if _, known := l.leases[f.head.Lease]; !known && f.head.Lease != 0 {
		if err := l.setLease(ctx, f.head.Lease, endedTTL); err != nil {
			return err
		}
	}
	l.rows[row.Key] = f
	l.lines = api.AppendChange(l.lines, row)
	return l.added(ctx)
}

func (l *loader) remove(ctx context.Context, key string) error {
	if _, held := l.rows[key]; !held {
		return nil
	}
	delete(l.rows, key)
	l.lines = api.AppendChange(l.lines, &api.Change{Key: key, Delete: true})
	return l.added(ctx)
}

func (l *loader) setLease(ctx context.Context, id api.LeaseID, ttl int64) error {
	if l.leases[id] == ttl {
		return nil
	}
	l.leases[id] = ttl
	l.lines = api.AppendLeaseTerm(l.lines, api.LeaseTerm{ID: id, TTL: ttl})
	return l.added(ctx)
}

func (l *loader) added(ctx context.Context) error {
	l.count++
	if l.count < api.MaxChanges && len(l.lines) < min(l.window.Size(), loadBytes) {
		return nil
	}
	return l.flush(ctx)
}

func (l *loader) flush(ctx context.Context) error {
	if l.count == 0 {
		return nil
	}
	lines := l.lines
	l.lines = nil
	l.count = 0
	return l.window.Send(ctx, len(lines), func() error { return l.tidal.Load(ctx, l.Table, lines) })
}
