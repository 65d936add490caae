package table_test

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// batchOf returns an entry with a batch of so many rows.
func batchOf(rows, size int, id uint64) entry {
	c := wire.Command{Op: api.OpBatch, ID: api.RequestID{byte(id), byte(id >> 8), byte(id >> 16), 1}}
	list := make([]api.Change, rows)
	for i := range list {
		list[i] = api.Change{Key: fmt.Sprintf("row-%05d", i), Value: make([]byte, size)}
	}
	c.Value = wire.AppendChanges(nil, list)
	return entry{data: encode(c)}
}

// crashed returns an unsynced replica after a crash in which only a fraction of its write-ahead
// log was written.
func (r *replica) crashed(part, of int) *replica {
	r.tb.Helper()
	mem, ok := r.fs.(*vfs.MemFS)
	if !ok {
		r.tb.Fatal("the replica's disk cannot crash")
	}
	all := vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))} // no draw matters
	after := &replica{tb: r.tb, fs: mem.CrashClone(all)}
	logs, err := after.fs.List("db")
	r.check(err)
	logs = slices.DeleteFunc(logs, func(name string) bool { return !strings.HasSuffix(name, ".log") })
	name := after.fs.PathJoin("db", slices.Max(logs))
	f, err := after.fs.Open(name)
	r.check(err)
	whole, err := io.ReadAll(f)
	r.check(errors.Join(err, f.Close()))
	f, err = after.fs.Create(name, vfs.WriteCategoryUnspecified)
	r.check(err)
	_, err = f.Write(whole[:len(whole)*part/of])
	r.check(errors.Join(err, f.Close()))
	after.open()
	r.tb.Cleanup(func() { after.check(after.db.Close()) })
	return after
}

// This test crashes a replica at many log offsets after batches that rewrite the same rows.
// All rows must come from one batch. An injected defect must be detected.
func TestBatchIsAtomicAcrossCrashes(t *testing.T) {
	tier.SkipWithoutFaults(t)
	const crashes = 24
	for _, defect := range []table.Defect{table.NoDefect, table.BatchInParts} {
		r := &replica{tb: t, fs: vfs.NewCrashableMem(), defect: defect}
		r.open()
		t.Cleanup(func() { r.check(r.db.Close()) })
		for i := range uint64(8) {
			r.apply(batchOf(3, 3000, i))
		}
		torn, cut := 0, 0
		for part := range crashes {
			versions := map[uint64]int{}
			after := r.crashed(part, crashes)
			for i := range 3 {
				row, _, err := table.Get(after.db, tableID, fmt.Sprintf("row-%05d", i))
				r.check(err)
				versions[row.Version]++
			}
			if len(versions) > 1 {
				torn++
			}
			if versions[8] == 0 {
				cut++
			}
		}
		if (torn > 0) != (defect == table.BatchInParts) || cut == 0 {
			t.Errorf("defect %d: %d of %d crashes left parts of a batch, and %d lost one", defect, torn, crashes, cut)
		}
	}
}

func TestDamagedBatchIsAnError(t *testing.T) {
	r := newReplica(t)
	for says, value := range map[string][]byte{
		"change: unknown: 4":              {1, 4, 1, 'k'},
		"1 bytes after the end":           {1, 0, 1, 'k', 0},
		"key: 2 bytes wanted, 1 left":     {1, 0, 2, 'k'},
		"a list of 3 does not fit in the": {3, 0, 1, 'k'},
	} {
		b := r.db.NewBatch()
		_, _, err := r.m.Apply(b, 1, 1, 0, encode(wire.Command{Op: api.OpBatch, Value: value}))
		if err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%x: %v, want %q", value, err, says)
		}
		r.check(b.Close())
	}
}

// BenchmarkBatch applies batches of 100 rows of 128 bytes.
func BenchmarkBatch(b *testing.B) {
	r := &replica{tb: b, fs: vfs.NewMem()}
	db, err := store.Open("db", store.Options{FS: r.fs})
	r.check(err)
	r.db = db
	r.m, err = table.Open(db, tableID)
	r.check(err)
	b.Cleanup(func() { r.check(db.Close()) })
	e := batchOf(100, 128, 0)
	b.ReportAllocs()
	for i := uint64(1); b.Loop(); i++ {
		e.data[3], e.data[4], e.data[5], e.data[6] = byte(i), byte(i>>8), byte(i>>16), byte(i>>24) // another request id
		r.apply(e)
	}
	b.ReportMetric(float64(100*b.N)/b.Elapsed().Seconds(), "rows/s")
}

func TestConditionsOfBatchReadAtMost64MiB(t *testing.T) {
	r := newReplica(t)
	version := api.Version{Table: tableID, Index: r.apply(batchOf(1, api.MaxValue, 1))[0].Version}
	conditional := func(n int) entry {
		list := slices.Repeat([]api.Change{{Key: "row-00000", Delete: true, IfVersion: version}}, n)
		return entry{data: encode(wire.Command{Op: api.OpBatch, ID: api.RequestID{byte(n)}, Value: wire.AppendChanges(nil, list)})}
	}
	if a := r.apply(conditional(64), conditional(63)); a[0].Code != api.CodeTooLarge || a[1].Code != "" {
		t.Errorf("64 rows of 1 MiB: %+v; 63 rows: %+v", a[0], a[1])
	}
}
