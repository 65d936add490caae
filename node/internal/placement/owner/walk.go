package owner

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/kit/sleep"
)

// sliceRows is the work of a walk between two rests, as a store.Meter counts it. It takes a few milliseconds.
const sliceRows = 8192

// walkPace lets the walks of a node take turns, and rest for as long as they work. Together they use half a core at most.
type walkPace struct {
	slot  chan struct{} // shared by all walks
	held  bool
	since time.Time
	rows  int
}

func (p *walkPace) begin(ctx context.Context) error {
	select {
	case p.slot <- struct{}{}:
		p.held = true
		p.since = time.Now()
		p.rows = 0
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (p *walkPace) end() {
	if p.held {
		p.held = false
		<-p.slot
	}
}

// spend counts work, and gives way to the other walks after each slice.
func (p *walkPace) spend(ctx context.Context, rows int) error {
	p.rows += rows
	if p.rows < sliceRows {
		return nil
	}
	rested := sleep.For(ctx, time.Since(p.since))
	p.end()
	if !rested {
		return context.Cause(ctx)
	}
	return p.begin(ctx)
}

// WalkKeys calls f for each key of this node's replica of a table, as mvcc.WalkUse does, and returns the number of
// leases. Changes counts those of the given period before now. It fails with stale-owner if this node has no whole replica.
func (t *Tables) WalkKeys(ctx context.Context, id api.TableID, period time.Duration, f func(*mvcc.KeyUse) error) (leases int64, _ error) {
	r := t.find(id)
	if r == nil || r.quarantined.Load() || !r.gauge.Whole.Load() {
		return 0, &api.Error{Code: api.CodeStaleOwner, Message: "node " + t.o.Node + " holds no whole replica of the table"}
	}
	return t.walk(ctx, r, period, f)
}

func (t *Tables) walk(ctx context.Context, r *replica, period time.Duration, f func(*mvcc.KeyUse) error) (leases int64, _ error) {
	pace := walkPace{slot: t.walking}
	if err := pace.begin(ctx); err != nil {
		return 0, err
	}
	defer pace.end()
	idle := t.o.Host.Clock() - max(time.Duration(r.gauge.Moved.Load()), r.opened) // the table's clock moves only with entries
	view, err := table.View(t.o.DB, r.info.ID)
	if err != nil {
		return 0, err
	}
	view.SetMeter(func(rows int) error { return pace.spend(ctx, rows) })
	state, err := table.HistoryIn(view, r.info.ID)
	var since time.Duration
	if state != nil {
		leases = state.Leases
		since = state.Clock + idle - period
	}
	if err == nil {
		err = mvcc.WalkUse(view, r.info.ID, state, since, f)
	}
	return leases, errors.Join(err, view.Close())
}

// maxSampleBytes bounds the keys of a changeSample.
const maxSampleBytes = 4 << 20

// changeSample counts the changes that a replica applies.
type changeSample struct {
	mu    sync.Mutex
	byKey map[string]int64
	all   int64
	bytes int
}

func (s *changeSample) add(key string) {
	const entryBytes = 64
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all++
	_, known := s.byKey[key]
	if !known && s.bytes < maxSampleBytes {
		known = true
		s.bytes += len(key) + entryBytes
	}
	if known {
		s.byKey[key]++
	}
}

// SampleChanges counts for a time the changes of a table that keeps no history of them. byKey may lack some of the keys.
// Only one sample of a table runs at a time.
func (t *Tables) SampleChanges(ctx context.Context, id api.TableID, period time.Duration) (byKey map[string]int64, all int64) {
	r := t.find(id)
	s := &changeSample{byKey: map[string]int64{}}
	if r == nil || !r.sample.CompareAndSwap(nil, s) {
		return nil, 0
	}
	sleep.For(ctx, period)
	r.sample.Store(nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	// the loop may still hold s
	byKey = s.byKey
	s.byKey = nil
	s.bytes = maxSampleBytes
	return byKey, s.all
}
