package store_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"tidal/node/internal/disk/store"
)

// folderWithDirectIO returns a temporary folder on a file system that can bypass the page cache.
func folderWithDirectIO(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	probe := filepath.Join(dir, "probe")
	check(t, os.WriteFile(probe, nil, 0o600))
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, probe, 0, unix.STATX_DIOALIGN, &stat)
	if err != nil || stat.Dio_offset_align == 0 {
		t.Skip("needs a file system with direct I/O")
	}
	return dir
}

func bytesInPageCache(t *testing.T, path string) int {
	t.Helper()
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skipf("needs cachestat: %v", err)
	}
	return int(stat.Cache) * os.Getpagesize()
}

// directIODisk is the real disk. It counts the bytes of direct writes, or refuses such writes halfway.
type directIODisk struct {
	vfs.FS

	refuses     bool
	directBytes atomic.Int64
}

func (d *directIODisk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, category)
	return directIOFile{File: f, disk: d}, err
}

type directIOFile struct {
	vfs.File

	disk *directIODisk
}

func (f directIOFile) Write(p []byte) (int, error) {
	flags, _ := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if flags&unix.O_DIRECT == 0 {
		return f.File.Write(p)
	}
	if f.disk.refuses {
		written, _ := f.File.Write(p[:128<<10])
		return written, unix.EINVAL
	}
	written, err := f.File.Write(p)
	f.disk.directBytes.Add(int64(written))
	return written, err
}

func TestStagedFileBypassesThePageCache(t *testing.T) {
	const rows = 2500
	const half = rows * stagedRowBytes / 2
	for _, refuses := range []bool{false, true} {
		dir := folderWithDirectIO(t)
		disk := &directIODisk{FS: vfs.Default, refuses: refuses}
		db, err := store.Open(filepath.Join(dir, "db"), store.Options{FS: disk})
		check(t, err)
		t.Cleanup(func() { check(t, db.Close()) })
		path := filepath.Join(dir, "staged.sst")
		check(t, stageRows(db, path, rows))
		if cached := bytesInPageCache(t, path); cached > half {
			t.Errorf("%d bytes are in the page cache; the disk refuses direct I/O: %t", cached, refuses)
		}
		if direct := disk.directBytes.Load(); !refuses && direct < half {
			t.Errorf("only %d bytes were written with direct I/O", direct)
		}
		ingestStagedRows(t, db, path)
		expectStagedRows(t, db, rows)
	}
}
