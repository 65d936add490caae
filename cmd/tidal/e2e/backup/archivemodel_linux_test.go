package backup_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

const modelLeaseTTL = 6 * time.Second

// tableModel knows every revision of a table from a watch, and their times only from its writers' own clocks.
type tableModel struct {
	cl    *client.Client
	table string

	mu        sync.Mutex
	revisions []api.Revision
	writes    []timedWrite
}

// timedWrite is an acknowledged put.
type timedWrite struct {
	began, acked time.Time
	version      api.Version
}

// startModel runs random writers, leases and compactions on a new table, until stop is called. stop waits until the model
// has every revision.
func startModel(t *testing.T, cl *client.Client, table string) (m *tableModel, stop func()) {
	t.Helper()
	m = &tableModel{cl: cl, table: table}
	start, err := cl.CurrentVersion(t.Context(), table)
	succeed(t, err)
	watching, stopWatch := context.WithCancel(t.Context())
	writing, stopWriters := context.WithCancel(t.Context())
	var watcher, writers sync.WaitGroup
	t.Cleanup(watcher.Wait)
	t.Cleanup(writers.Wait)
	watcher.Go(func() {
		for r, err := range cl.Watch(watching, table, client.WatchOptions{After: start}) {
			if err != nil && watching.Err() == nil {
				t.Errorf("the model's watch: %v", err)
			}
			m.mu.Lock()
			if len(r.Changes) > 0 {
				m.revisions = append(m.revisions, r)
			}
			m.mu.Unlock()
		}
	})
	for seed := range uint64(3) {
		writers.Go(func() {
			for random := rand.New(rand.NewPCG(seed, 0)); writing.Err() == nil; rig.Pause(10 * time.Millisecond) {
				m.writeOnce(watching, random)
			}
		})
	}
	return m, func() {
		stopWriters()
		writers.Wait()
		rig.Eventually(t, time.Minute, func() error {
			current, err := cl.CurrentVersion(watching, table)
			if err == nil && m.watched() != current {
				err = fmt.Errorf("the model's watch is at %s, and the table at %s", m.watched(), current)
			}
			return err
		})
		stopWatch()
		watcher.Wait()
	}
}

// writeOnce ignores errors: the watch shows what was applied.
func (m *tableModel) writeOnce(ctx context.Context, random *rand.Rand) {
	key := func() string { return fmt.Sprintf("planted-key/%d/\xff%d", random.IntN(20), random.IntN(10)) }
	put := api.Operation{Key: key(), Value: fmt.Appendf(nil, "planted-value-%0*d", random.IntN(400), random.Int())}
	ops := []api.Operation{put}
	switch random.IntN(20) {
	case 0:
		_, _ = m.cl.DeletePrefix(ctx, m.table, fmt.Sprintf("planted-key/%d/", random.IntN(20)), client.BatchOptions{})
	case 1:
		ops[0].TTL = modelLeaseTTL
	case 2:
		lease, _ := m.cl.GrantLease(ctx, m.table, modelLeaseTTL)
		ops[0].Lease = lease.ID
		if random.IntN(2) == 0 {
			defer func() { _ = m.cl.RevokeLease(ctx, m.table, lease.ID) }()
		}
	case 3:
		_, _ = m.cl.Compact(ctx, m.table, m.watched())
	case 4, 5, 6:
		ops = append(ops, api.Operation{Key: key(), Delete: true}, api.Operation{Key: key()})
	}
	began := time.Now()
	result, err := m.cl.Txn(ctx, m.table, api.Txn{Then: ops}, client.BatchOptions{})
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.writes = append(m.writes, timedWrite{began, time.Now(), result.Version})
	}
}

// watched returns the last version that the watch has delivered.
func (m *tableModel) watched() (v api.Version) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.revisions) > 0 {
		v = m.revisions[len(m.revisions)-1].Version
	}
	return v
}

// rowsOf reads a table in the form of statesBetween.
func rowsOf(t *testing.T, cl *client.Client, table string) map[string]string {
	t.Helper()
	e, err := cl.ExportWith(t.Context(), cl.Endpoints()[0], table, client.ExportOptions{Revisions: true})
	succeed(t, err)
	defer e.Close()
	rows := map[string]string{}
	for row, err := range e.Rows {
		succeed(t, err)
		rows[row.Key] = fmt.Sprint(string(row.Value), row.Head.Created, row.Head.Modified, row.Head.Writes, row.Head.Lease)
	}
	for _, term := range e.Terms {
		if term.TTL != int64(modelLeaseTTL.Seconds()) {
			t.Errorf("lease %s has a TTL of %d s", term.ID, term.TTL)
		}
	}
	return rows
}

// matchBetween returns the revision at which the table had exactly some rows, if it can have had that revision at a
// time from early to late. It is 0 otherwise. The writers must have stopped.
func (m *tableModel) matchBetween(rows map[string]string, early, late time.Time) uint64 {
	least, most := uint64(0), m.watched().Index
	for _, w := range m.writes {
		if w.acked.Before(early) {
			least = max(least, w.version.Index)
		}
		if w.began.After(late.Add(time.Millisecond)) { // stamps are rounded down
			most = min(most, w.version.Index-1)
		}
	}
	state, writes := map[string]string{}, map[string]int{}
	for _, r := range m.revisions {
		for _, c := range r.Changes {
			writes[c.Key]++
			state[c.Key] = fmt.Sprint(string(c.Value), c.Created.Index, c.Version.Index, writes[c.Key], c.Lease)
			if c.Deleted {
				delete(state, c.Key)
				delete(writes, c.Key)
			}
		}
		if r.Version.Index >= least && r.Version.Index <= most && maps.Equal(state, rows) {
			return r.Version.Index
		}
	}
	return 0
}

// lossAt returns the age, at a time, of the oldest acknowledged write after a revision.
func (m *tableModel) lossAt(revision uint64, at time.Time) (loss time.Duration) {
	for _, w := range m.writes {
		if w.version.Index > revision {
			loss = max(loss, at.Sub(w.acked))
		}
	}
	return loss
}
