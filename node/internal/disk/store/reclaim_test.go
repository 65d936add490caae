package store_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
)

// sizedFS reports a fixed amount of free space.
type sizedFS struct {
	vfs.FS

	free uint64
}

func (fs sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: fs.free, TotalBytes: 2 * fs.free}, nil
}

// openReclaimed returns a database that has just reclaimed 12 MiB under the prefix k, with unflushed bytes under z.
func openReclaimed(t *testing.T, disk vfs.FS, unflushed int) *store.DB {
	t.Helper()
	db, err := store.Open("db", store.Options{FS: disk, Paced: true})
	check(t, err)
	random := rand.NewChaCha8([32]byte{})
	write := func(prefix string, bytes int) {
		value := make([]byte, 64<<10)
		for i := range bytes / len(value) {
			_, _ = random.Read(value)
			set(t, db, fmt.Sprintf("%s%03d", prefix, i), string(value))
		}
	}
	write("k", 12<<20)
	timeFlush(t, db)
	<-time.After(time.Minute)
	write("z", unflushed)
	b := db.NewBatch()
	b.DeleteRange([]byte("k"), []byte("l"))
	check(t, b.Commit(true))
	db.Reclaim([]byte("k"), []byte("l"))
	return db
}

func sstableBytes(t *testing.T, disk vfs.FS) (bytes int64) {
	t.Helper()
	names, err := disk.List("db")
	check(t, err)
	for _, name := range names {
		if info, err := disk.Stat("db/" + name); err == nil && strings.HasSuffix(name, ".sst") {
			bytes += info.Size()
		}
	}
	return bytes
}

// An idle database frees a deleted range, gradually unless space is short.
func TestIdleDatabaseFreesDeletedRange(t *testing.T) {
	for free, gradual := range map[uint64]bool{1 << 30: false, 100 << 30: true} {
		t.Chdir(t.TempDir())
		synctest.Test(t, func(t *testing.T) {
			disk := sizedFS{vfs.Default, free}
			db := openReclaimed(t, disk, 0)
			<-time.After(200 * time.Millisecond)
			soon := sstableBytes(t, disk)
			<-time.After(time.Second)
			if later := sstableBytes(t, disk); (soon > 1<<20) != gradual || soon > 10<<20 || later > 1<<20 {
				t.Errorf("%d bytes free: sstables have %d bytes, and later %d", free, soon, later)
			}
			check(t, db.Close())
		})
	}
}

// TestDeletionKeepsHardLinks: a copy that an operator has made with hard links stays whole.
func TestDeletionKeepsHardLinks(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		db := openReclaimed(t, sizedFS{vfs.Default, 100 << 30}, 1<<20) // the deletion waits for the flush
		names, err := filepath.Glob("db/*.sst")
		check(t, err)
		check(t, os.Link(names[0], "copy"))
		<-time.After(time.Minute)
		info, err := os.Stat("copy")
		check(t, err)
		if _, err = os.Stat(names[0]); err == nil || info.Size() == 0 {
			t.Errorf("the copy has %d bytes; the original: %v", info.Size(), err)
		}
		check(t, db.Close())
	})
}

// A crash before or after the flush keeps the neighbours of the range and later writes to it.
func TestCrashDuringReclaimKeepsOtherData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewCrashableMem()
		db := openReclaimed(t, disk, 1<<20)
		b := db.NewBatch()
		b.Set([]byte("k001"), []byte("new"))
		check(t, b.Commit(true))
		for range 5 {
			synctest.Wait()
			crashed := open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
			for key, want := range map[string]int{"k000": 0, "k001": 3, "z000": 64 << 10} {
				if value, _, err := crashed.Get([]byte(key)); err != nil || len(value) != want {
					t.Errorf("%s has %d bytes, want %d: %v", key, len(value), want, err)
				}
			}
			check(t, crashed.Close())
			<-time.After(100 * time.Millisecond)
		}
		check(t, db.Close())
	})
}
