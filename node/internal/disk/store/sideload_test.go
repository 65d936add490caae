package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/disk/store"
)

const sideFile = "000001.entry"

func payloadOf(index uint64) []byte { return fmt.Appendf(nil, "payload of entry %04d", index) }

func openSideloading(t *testing.T, fs vfs.FS, defect store.Defect) *store.DB {
	t.Helper()
	db, err := store.Open("db", store.Options{FS: fs, SideloadBytes: 16, Defect: defect, CacheBytes: 1 << 20})
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	check(t, db.Upgrade(2))
	return db
}

// sideload returns an open batch with an entry.
func sideload(t *testing.T, db *store.DB, index uint64) *store.Batch {
	t.Helper()
	b := db.NewBatch()
	if !b.Sideload(store.EntryKey(7, index), []byte("prefix"), payloadOf(index)) {
		t.Fatalf("entry %d was not sideloaded", index)
	}
	return b
}

// truncate deletes the entries before index without a sync, and sweeps.
func truncate(t *testing.T, db *store.DB, index uint64) {
	t.Helper()
	b := db.NewBatch()
	b.DeleteRange(store.EntryKey(7, 0), store.EntryKey(7, index))
	check(t, b.Commit(false))
	check(t, db.Sweep())
}

// readEntry returns an error if an entry exists without its payload.
func readEntry(db *store.DB, index uint64) error {
	key := store.EntryKey(7, index)
	value, found, err := db.Get(key)
	if !found {
		return err
	}
	payload, err := db.Sideloaded(key, value)
	if err == nil && !bytes.Equal(payload, payloadOf(index)) {
		err = fmt.Errorf("wrong payload %q", payload)
	}
	return err
}

func countSideFiles(t *testing.T, fs vfs.FS) int {
	t.Helper()
	names, err := fs.List("db")
	check(t, err)
	return strings.Count(strings.Join(names, " "), ".entry")
}

// This test covers feature level 1, a small payload and the limit of open files.
func TestSideloadIsDeclinedAtFeatureLevel1OrBeyondLimits(t *testing.T) {
	var exhausted atomic.Bool
	db := open(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if exhausted.Load() && strings.HasSuffix(op.Path, ".entry") {
			return syscall.EMFILE
		}
		return nil
	})))
	for _, c := range []struct {
		level           uint64
		bytes           int
		exhausted, want bool
	}{{1, 1 << 20, false, false}, {2, 1000, false, false}, {2, 1 << 20, true, false}, {2, 1 << 20, false, true}} {
		exhausted.Store(c.exhausted)
		check(t, db.Upgrade(c.level))
		b := db.NewBatch()
		if got := b.Sideload([]byte("k"), nil, make([]byte, c.bytes)); got != c.want || b.Empty() == got || db.Format() != c.level {
			t.Errorf("%+v: sideloaded %t, empty batch %t, format %d", c, got, b.Empty(), db.Format())
		}
		check(t, b.Commit(true))
	}
	check(t, db.Close())
}

// TestSideFilesAreReusedAndDeleted also sweeps while a batch is open, and after a crash.
func TestSideFilesAreReusedAndDeleted(t *testing.T) {
	fs := vfs.NewCrashableMem()
	db := openSideloading(t, fs, store.NoDefect)
	for index := uint64(2); index <= 50; index++ {
		b := sideload(t, db, index)
		truncate(t, db, index-1)
		check(t, errors.Join(b.Commit(true), readEntry(db, index-1), readEntry(db, index)))
	}
	if n := countSideFiles(t, fs); n != 3 {
		t.Errorf("%d files, want 3", n)
	}
	fs = fs.CrashClone(vfs.CrashCloneCfg{})
	db = openSideloading(t, fs, store.NoDefect)
	for range 10 {
		truncate(t, db, 50)
	}
	if n, err := countSideFiles(t, fs), readEntry(db, 50); n != 1 || err != nil {
		t.Errorf("%d files for one entry, %v", n, err)
	}
}

// TestSideloadSurvivesPowerLoss cuts the power after a commit, and after a file is overwritten. Each defect must lose a payload.
func TestSideloadSurvivesPowerLoss(t *testing.T) {
	tier.SkipWithoutFaults(t)
	for _, defect := range []store.Defect{store.NoDefect, store.SideloadNotSynced, store.SideloadNotLinked, store.SideloadFreedEarly} {
		fs := vfs.NewCrashableMem()
		db := openSideloading(t, fs, defect)
		afterCrash := func() error {
			return readEntry(openSideloading(t, fs.CrashClone(vfs.CrashCloneCfg{}), store.NoDefect), 1)
		}
		check(t, sideload(t, db, 1).Commit(true))
		err := afterCrash()
		truncate(t, db, 2)
		check(t, sideload(t, db, 2).Close())
		if err = errors.Join(err, afterCrash()); (err == nil) != (defect == store.NoDefect) {
			t.Errorf("defect %d: %v", defect, err)
		}
	}
}

// sideloadedImage returns the files of a database with one sideloaded entry.
func sideloadedImage(t *testing.T) *crashImage {
	t.Helper()
	fs := vfs.NewMem()
	check(t, sideload(t, openSideloading(t, fs, store.NoDefect), 1).Commit(true))
	return &crashImage{files: filesOf(t, fs)}
}

// This test flips a bit in each byte, truncates at each byte, and removes the file.
func TestDamagedSideFileIsDetected(t *testing.T) {
	d := sideloadedImage(t)
	missing := d.with(t, "", nil)
	check(t, missing.Remove("db/"+sideFile))
	disks := []vfs.FS{missing}
	for at := range d.files[sideFile] {
		flipped := slices.Clone(d.files[sideFile])
		flipped[at] ^= 1 << (at % 8)
		disks = append(disks, d.with(t, sideFile, flipped), d.with(t, sideFile, flipped[:at]))
	}
	for i, fs := range disks {
		db := openSideloading(t, fs, store.NoDefect)
		check(t, db.Sweep())
		if err := readEntry(db, 1); !errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), sideFile) {
			t.Errorf("damage %d: %v", i, err)
		}
	}
}

// FuzzSideFile: any content of a file yields the right payload or ErrDamaged.
func FuzzSideFile(f *testing.F) {
	f.Add(slices.Concat([]byte{1, 18}, store.EntryKey(7, 1), payloadOf(1)))
	f.Add([]byte{1, 255, 0})
	f.Fuzz(func(t *testing.T, content []byte) {
		db := openSideloading(t, sideloadedImage(t).with(t, sideFile, content), store.NoDefect)
		check(t, db.Sweep())
		if err := readEntry(db, 1); !errors.Is(err, store.ErrDamaged) {
			check(t, err)
		}
	})
}

func TestSlowBatchStopsSideloading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := store.Open("db", store.Options{FS: vfs.NewMem(), SideloadBytes: 16, Paced: true})
		check(t, err)
		check(t, db.Upgrade(2))
		b := db.NewBatch()
		for i, want := range []bool{true, true, false} {
			<-time.After(60 * time.Millisecond)
			if b.Sideload(store.EntryKey(7, uint64(i)), nil, payloadOf(1)) != want {
				t.Errorf("entry %d: sideloaded: %t", i, !want)
			}
		}
		check(t, errors.Join(b.Close(), db.Close()))
	})
}
