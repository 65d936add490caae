package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"tidal/node/internal/store"
)

const scannedRows, scannedRow = 1000, 6001 // blocks cross the chunks' borders

// openScanned returns a paced database with flushed rows, and a function that scans and verifies them.
func openScanned(t *testing.T, disk vfs.FS, dir string) (scan func()) {
	t.Helper()
	db, err := store.Open(dir, store.Options{FS: disk, Paced: true, CacheBytes: 1 << 20})
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	values := make([]byte, scannedRows*scannedRow)
	_, _ = rand.NewChaCha8([32]byte{}).Read(values)
	b := db.NewBatch()
	for i := range scannedRows {
		b.Set(fmt.Appendf(nil, "k%04d", i), values[i*scannedRow:][:scannedRow])
	}
	check(t, b.Commit(false))
	timeFlush(t, db)
	return func() {
		var read []byte
		check(t, db.Scan([]byte("k"), []byte("l"), func(_, value []byte) error {
			read = append(read, value...)
			return nil
		}))
		if !bytes.Equal(read, values) {
			t.Errorf("the scan read %d bytes that differ from the %d written", len(read), len(values))
		}
	}
}

// TestScanWithoutUncachedReads uses a file system that has no file descriptors.
func TestScanWithoutUncachedReads(t *testing.T) { openScanned(t, vfs.NewMem(), "db")() }

func TestScanLeavesThePageCacheAlone(t *testing.T) {
	dir := t.TempDir()
	scan := openScanned(t, vfs.Default, dir)
	names, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	check(t, err)
	if len(names) != 1 {
		t.Fatalf("sstables: %v", names)
	}
	f, err := os.Open(names[0])
	check(t, err)
	defer f.Close()
	if _, err := unix.Preadv2(int(f.Fd()), [][]byte{{0}}, 0, unix.RWF_DONTCACHE); err != nil {
		t.Skipf("needs RWF_DONTCACHE: %v", err)
	}
	check(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	scan()
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skipf("needs cachestat: %v", err)
	}
	if cached := int(stat.Cache) * os.Getpagesize(); cached > scannedRows*scannedRow/3 {
		t.Errorf("a scan of %d bytes left %d in the page cache", scannedRows*scannedRow, cached)
	}
}
