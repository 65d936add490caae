package store

import (
	"errors"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	compactionMargin = 4 << 20         // free bytes that a compaction leaves to the WAL and to flushes, which cannot wait
	noRoomPause      = 2 * time.Second // after a compaction that did not fit; pebble would repeat it at once
)

// errNoRoom fails a compaction whose output does not fit. That loses nothing, and pebble repeats it.
var errNoRoom = errors.New("the disk has no room for the output of a compaction")

// boundedFile is the output of a compaction. It fails before it exhausts the disk.
type boundedFile struct {
	vfs.File

	fs     pacedFS
	dir    string
	failed bool // File is closed
}

// bound wraps a new output of a compaction.
func (fs pacedFS) bound(f vfs.File, name string) *boundedFile {
	if at := fs.pacer.noRoomAt.Load(); within(at, noRoomPause) {
		fs.pacer.sleep(noRoomPause - time.Since(*at))
	}
	return &boundedFile{File: f, fs: fs, dir: fs.PathDir(name)}
}

// Write implements vfs.File.
func (f *boundedFile) Write(p []byte) (int, error) {
	if f.failed || (len(p) >= tableBuffer && !f.hasRoom()) { // a small output may be what frees the disk
		return 0, f.fail()
	}
	n, err := f.File.Write(p)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return n, f.fail()
	}
	return n, err
}

// hasRoom reports whether the margin is free, if need be with the help of Options.NoSpace.
func (f *boundedFile) hasRoom() bool {
	free := func() bool {
		s, known, _ := SpaceOf(f.fs.FS, f.dir) // the write itself shows what is unknown
		return !known || s.Free >= compactionMargin
	}
	if free() {
		return true
	}
	if f.fs.pacer.noSpace != nil {
		f.fs.pacer.noSpace()
	}
	return free()
}

// fail closes the file. Pebble deletes it but leaves it open, which would keep its space until a garbage collection.
func (f *boundedFile) fail() error {
	if !f.failed {
		f.failed = true
		f.fs.pacer.noRoomAt.Store(new(time.Now()))
		_ = f.File.Close() // its content is discarded
	}
	return errNoRoom
}

// Sync implements vfs.File. A sync of the closed file would count as a failure of the disk.
func (f *boundedFile) Sync() error {
	if f.failed {
		return errNoRoom
	}
	return f.File.Sync()
}

// SyncData implements vfs.File.
func (f *boundedFile) SyncData() error {
	if f.failed {
		return errNoRoom
	}
	return f.File.SyncData()
}

// SyncTo implements vfs.File.
func (f *boundedFile) SyncTo(length int64) (bool, error) {
	if f.failed {
		return false, errNoRoom
	}
	return f.File.SyncTo(length)
}

// Close implements vfs.File.
func (f *boundedFile) Close() error {
	if f.failed {
		return nil
	}
	return f.File.Close()
}
