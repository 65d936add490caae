package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"golang.org/x/sys/unix"

	"tidal/node/internal/disk/store"
)

const scannedRows, scannedRow = 1000, 6001 // blocks cross the chunks' borders

// openScanned returns a paced database with flushed rows, and a function that scans and verifies them.
func openScanned(t *testing.T, disk vfs.FS, dir string) (db *store.DB, scan func() error) {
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
	return db, func() error {
		var read []byte
		err := db.Scan([]byte("k"), []byte("l"), func(_, value []byte) error {
			read = append(read, value...)
			return nil
		})
		if err == nil && !bytes.Equal(read, values) {
			t.Errorf("the scan read %d bytes that differ from the %d written", len(read), len(values))
		}
		return err
	}
}

// This test uses a file system that has no file descriptors.
func TestScanWorksWithoutFileDescriptors(t *testing.T) {
	_, scan := openScanned(t, vfs.NewMem(), "db")
	check(t, scan())
}

// TestScanReportsFailedRead fails a read in the middle of the file, where pebble has switched to sequential reads.
func TestScanReportsFailedRead(t *testing.T) {
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && op.Offset > 3<<20 && op.Offset < 4<<20 {
			return unix.EIO
		}
		return nil
	}))
	_, scan := openScanned(t, disk, "db")
	if err := scan(); !errors.Is(err, unix.EIO) {
		t.Errorf("the scan returned %v, want the disk's error", err)
	}
}

func TestScanLeavesThePageCacheAlone(t *testing.T) {
	dir := folderWithDirectIO(t)
	_, scan := openScanned(t, vfs.Default, dir)
	names, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	check(t, err)
	if len(names) != 1 {
		t.Fatalf("sstables: %v", names)
	}
	f, err := os.Open(names[0])
	check(t, err)
	defer f.Close()
	check(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	check(t, scan())
	if cached := bytesInPageCache(t, names[0]); cached > scannedRows*scannedRow/3 {
		t.Errorf("a scan of %d bytes left %d in the page cache", scannedRows*scannedRow, cached)
	}
}

func TestAscendingReadsWithGapsDoNotReadTheGaps(t *testing.T) {
	db, _ := openScanned(t, vfs.Default, t.TempDir())
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	bytesRead := func() (n int) {
		text, _ := os.ReadFile("/proc/thread-self/io")
		if _, err := fmt.Sscanf(string(text), "rchar: %d", &n); err != nil {
			t.Skipf("needs the kernel's accounting of reads: %v", err)
		}
		return n
	}
	before := bytesRead()
	view, err := db.View([]byte("k"), []byte("l"))
	check(t, err)
	for i := 0; i < scannedRows; i += 30 {
		view.Seek(fmt.Appendf(nil, "k%04d", i))
	}
	check(t, view.Close())
	if read := bytesRead() - before; read > scannedRows*scannedRow/3 {
		t.Errorf("every 30th row took %d bytes of %d", read, scannedRows*scannedRow)
	}
}
