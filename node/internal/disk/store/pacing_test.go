package store_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

// writeRandom overwrites the same 4 MiB of rows.
func writeRandom(t *testing.T, db *store.DB) {
	t.Helper()
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 64<<10)
	for i := range 64 {
		_, _ = random.Read(value)
		set(t, db, fmt.Sprint("k", i), string(value))
		synctest.Wait()
	}
}

func countTableWrites(writes *atomic.Int64) vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") {
			writes.Add(1)
		}
		return nil
	}))
}

func timeFlush(t *testing.T, db *store.DB) time.Duration {
	t.Helper()
	begun := time.Now()
	done, err := db.Flush()
	check(t, err)
	<-done
	return time.Since(begun)
}

func TestFlushIsPacedOnlyWhenCalm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := store.Open("db", store.Options{FS: vfs.NewMem(), Paced: true})
		check(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- db.WatchLoad(ctx, func() {}) }()
		writeRandom(t, db)
		if took := timeFlush(t, db); took > 0 {
			t.Errorf("a flush during writes was delayed by %v", took)
		}
		writeRandom(t, db)
		<-time.After(time.Second)
		if took := timeFlush(t, db); took < 100*time.Millisecond || took > 500*time.Millisecond {
			t.Errorf("a flush of an idle database took %v", took)
		}
		stop()
		check(t, <-ended)
		check(t, db.Close())
	})
}

// openCompacting returns a new database in which a compaction of about 32 writes has just begun.
func openCompacting(t *testing.T, o store.Options) *store.DB {
	t.Helper()
	db, err := store.Open("db", o)
	check(t, err)
	<-time.After(time.Minute)
	for range 2 {
		writeRandom(t, db)
		timeFlush(t, db)
	}
	synctest.Wait()
	return db
}

// TestRestartDoesNotWaitForCompactions counts the writes to sstables while a database with a due compaction closes, opens
// and serves its first requests.
func TestRestartDoesNotWaitForCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		o := store.Options{Paced: true, Fatal: func(err error) { t.Error(err) }, FS: countTableWrites(&writes)}
		db := openCompacting(t, o)
		writes.Store(0)
		check(t, db.Close())
		db, err := store.Open("db", o)
		check(t, err)
		<-time.After(900 * time.Millisecond)
		during := writes.Swap(0)
		<-time.After(time.Minute)
		if during > 16 || writes.Load() < 16 {
			t.Errorf("%d writes during the restart and %d after it; the compaction needs about 32", during, writes.Load())
		}
		if value, _, _ := db.Get([]byte("k63")); len(value) != 64<<10 {
			t.Errorf("a row has %d bytes", len(value))
		}
		check(t, db.Close())
	})
}

// The hold ends the running compaction, but never stalls writes.
func TestPrepareCloseEndsCompactionWithoutStallingWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		db := openCompacting(t, store.Options{Paced: true, Fatal: func(err error) { t.Error(err) }, FS: countTableWrites(&writes)})
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- db.WatchLoad(ctx, func() {}) }()
		db.PrepareClose()
		writes.Store(0)
		<-time.After(time.Minute)
		if n := writes.Load(); n > 8 {
			t.Errorf("%d writes to sstables during the hold", n)
		}
		for i := range 24 { // each adds a sublevel, and 10 are a backlog
			writeRandom(t, db)
			timeFlush(t, db)
			<-time.After(time.Minute)
			if db.Load() != store.LoadLight {
				t.Errorf("the load is %d a minute after flush %d", db.Load(), i)
				break
			}
		}
		stop()
		check(t, <-ended)
		check(t, db.Close())
	})
}

// TestOpenDelaysDeletions: the last run's WAL is deleted after the first second, unless space is short.
func TestOpenDelaysDeletions(t *testing.T) {
	for free, delayed := range map[uint64]bool{1 << 30: false, 100 << 30: true} {
		synctest.Test(t, func(t *testing.T) {
			o := store.Options{Paced: true, FS: sizedFS{vfs.NewMem(), free}}
			db, err := store.Open("db", o)
			check(t, err)
			set(t, db, "k", "v")
			check(t, db.Close())
			db, err = store.Open("db", o)
			check(t, err)
			exists := func(after time.Duration) bool {
				<-time.After(after)
				_, err := o.FS.Stat("db/000002.log")
				return err == nil
			}
			if soon, later := exists(900*time.Millisecond), exists(time.Second); soon != delayed || later {
				t.Errorf("%d bytes free: the old WAL exists at first: %t, and later: %t", free, soon, later)
			}
			check(t, db.Close())
		})
	}
}

// The compaction needs about 32 writes, which usually take one second.
func TestCompactionSlowsDownDuringACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		var isCopying atomic.Bool
		db := openCompacting(t, store.Options{Paced: true, Copying: isCopying.Load, FS: countTableWrites(&writes)})
		isCopying.Store(true)
		writes.Store(0)
		<-time.After(2 * time.Second)
		duringCopy := writes.Swap(0)
		isCopying.Store(false)
		<-time.After(2 * time.Second)
		if duringCopy < 4 || duringCopy > 12 || writes.Load() < 16 {
			t.Errorf("%d writes in 2 s of a copy, and %d in the 2 s after it", duringCopy, writes.Load())
		}
		check(t, db.Close())
	})
}

// This test counts the writes of a due compaction in 5 s. Without Yield it needs about 32.
func TestCompactionYieldsWhenAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		var urgent atomic.Bool
		db := openCompacting(t, store.Options{Paced: true, Yield: urgent.Load, FS: countTableWrites(&writes)})
		urgent.Store(true)
		synctest.Wait()
		writes.Store(0)
		<-time.After(5 * time.Second)
		during, load := writes.Swap(0), db.Load()
		urgent.Store(false)
		<-time.After(5 * time.Second)
		if during == 0 || during > 8 || writes.Load() < 16 {
			t.Errorf("%d writes while it yields, and %d afterwards", during, writes.Load())
		}
		if load != store.LoadBusy || db.Load() != store.LoadLight {
			t.Errorf("the load is %d while it yields, and %d afterwards", load, db.Load())
		}
		check(t, db.Close())
	})
}

func TestOpenDelaysStatisticsButNotReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 400
		var opened atomic.Int64
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".sst") {
				opened.Add(1)
			}
			return nil
		}))
		db := open(t, disk)
		var paths []string
		for i := range files {
			f, err := db.CreateFile(fmt.Sprint(i, ".sst"))
			check(t, err)
			check(t, f.Set(fmt.Appendf(nil, "x%03d", i), nil))
			check(t, f.Close())
			paths = append(paths, f.Path())
		}
		check(t, db.Ingest([]byte("x"), []byte("y"), paths))
		check(t, db.Close())
		opened.Store(0)
		db, err := store.Open("db", store.Options{FS: disk, Paced: true})
		check(t, err)
		<-time.After(100 * time.Millisecond)
		begun := time.Now()
		if _, found, err := db.Get([]byte("x399")); !found || time.Since(begun) > 0 {
			t.Errorf("a read took %v, and found its key: %t, %v", time.Since(begun), found, err)
		}
		early := opened.Load()
		<-time.After(time.Second)
		if early > files/10 || opened.Load() < files {
			t.Errorf("of %d files, %d were opened during the start, and %d after it", files, early, opened.Load())
		}
		check(t, db.Close())
	})
}
