package owner

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// A large table is counted exactly over several steps and does not hold up a small
// one, which is counted again after a write.
func TestLargeTableIsMeasuredInStepsBesideSmallOne(t *testing.T) {
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tables, now := New(Options{DB: db}), time.Now()
	large, small := &replica{info: wire.Table{ID: 2}}, &replica{info: wire.Table{ID: 3}}
	write := func(r *replica, rows, size int) {
		b := db.NewBatch()
		for i := range rows {
			b.Set(fmt.Appendf(store.GroupKey(uint64(r.info.ID), table.SubRow), "%04d", i), make([]byte, size-4))
		}
		if err = b.Commit(false); err != nil {
			t.Fatal(err)
		}
		r.table.Store(&table.Machine{})
		r.gauge.Applied.Add(1)
		r.state.Store(&rafthost.State{Owns: true})
		tables.mu.open[r.info.ID] = r
	}
	step := func(r *replica) *api.TableUsage {
		now = now.Add(2 * time.Second)
		tables.measure(now)
		return r.usage.published.Load()
	}
	write(large, 17, stepCost/8)
	write(small, 3, 10)
	if u := step(large); u.Rows != 8 || u.Bytes != stepCost || !u.Partial || u.Reads != nil {
		t.Errorf("the large table after one step: %+v", u)
	}
	if u := step(small); u == nil || u.Partial || u.Rows != 3 || u.Bytes != 30 {
		t.Errorf("the small table after two steps: %+v", u)
	}
	if u := step(large); u.Partial || u.Rows != 17 || u.Bytes != 17*stepCost/8 {
		t.Errorf("the large table after three steps: %+v", u)
	}
	write(small, 5, 10)
	if _, err = tables.read(t.Context(), small, &api.Request{Op: api.OpGet, Key: "none"}); err != nil {
		t.Fatal(err)
	}
	if u := step(small); u.Rows != 5 || *u.Reads != 0.5 {
		t.Errorf("after a write and a read: %+v, %v reads a second", u, *u.Reads)
	}
	small.state.Store(&rafthost.State{})
	if u := step(small); u != nil {
		t.Errorf("a follower reports %+v", u)
	}
}
