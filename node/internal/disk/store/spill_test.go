package store_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/disk/store"
)

func openSpilling(t *testing.T, fs vfs.FS, spillBytes int) *store.DB {
	t.Helper()
	db, err := store.Open("db", store.Options{FS: fs, SpillBytes: spillBytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func TestSpilledBatchHasTheEffectOfAnOrdinaryOne(t *testing.T) {
	ordinary := openSpilling(t, vfs.NewMem(), 0)
	sorting := openSpilling(t, vfs.NewMem(), 0) // Its batches stay in memory, where the longer ones are sorted.
	spilling := openSpilling(t, vfs.NewMem(), 1)
	for seed := range tier.Seeds(t, 60, 60, 600) {
		for _, db := range []*store.DB{ordinary, sorting, spilling} {
			r := rand.New(rand.NewPCG(seed, 0))
			b := db.NewBatch()
			for i := range 1 + r.IntN(80) {
				n := r.IntN(30)
				switch key := fmt.Appendf(nil, "k%02d", n); r.IntN(8) {
				case 0:
					b.DeleteRange(key, fmt.Appendf(nil, "k%02d", n+r.IntN(8)))
				case 1, 2:
					b.Delete(key)
				default:
					b.Set(key, fmt.Appendf(nil, "%d.%d", seed, i))
				}
			}
			if db != ordinary {
				if err := b.Spill(); err != nil || b.Spilled() != (db == spilling) {
					t.Fatalf("seed %d: spilled %t, %v", seed, b.Spilled(), err)
				}
			}
			b.Set([]byte("a"), fmt.Append(nil, seed))
			if err := b.Commit(false); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		want := pairsOf(ordinary.View([]byte("a"), []byte("z")))
		for kind, db := range map[string]*store.DB{"sorted": sorting, "spilled": spilling} {
			if got := pairsOf(db.View([]byte("a"), []byte("z"))); got != want {
				t.Fatalf("seed %d, %s:\n got %s\nwant %s", seed, kind, got, want)
			}
		}
	}
}

func TestSpilledFilesDoNotOverlapWithinADeletedRange(t *testing.T) {
	db := openSpilling(t, vfs.NewMem(), 0)
	b := db.NewBatch()
	b.DeleteRange([]byte("k02"), []byte("k12"))
	for i := range 24 {
		b.Set(fmt.Appendf(nil, "k%02d", i), make([]byte, 1<<20))
	}
	if err := errors.Join(b.Spill(), b.Commit(false)); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(pairsOf(db.View([]byte("k"), []byte("l"))), "="); got != 24 {
		t.Errorf("%d keys", got)
	}
}

func TestSpilledBatchThatIsNotCommittedLeavesNoFile(t *testing.T) {
	fs := vfs.NewCrashableMem()
	b := openSpilling(t, fs, 1).NewBatch()
	b.Set([]byte("k"), nil)
	if err := b.Spill(); err != nil {
		t.Fatal(err)
	}
	crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	if files, _ := crashed.List("db/spill"); len(files) != 1 {
		t.Fatalf("before: %q", files)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	openSpilling(t, crashed, 1)
	for after, disk := range map[string]vfs.FS{"Close": fs, "a crash": crashed} {
		if files, _ := disk.List("db/spill"); len(files) != 0 {
			t.Errorf("after %s: %q", after, files)
		}
	}
}
