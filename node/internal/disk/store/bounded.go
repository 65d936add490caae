package store

import (
	"errors"
	"fmt"
	"os"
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

// Space is the free and total size of a file system, in bytes.
type Space struct{ Free, Total int64 }

// SpaceOf returns the space of dir's file system. known is false if the file system does not report it.
func SpaceOf(disk vfs.FS, dir string) (s Space, known bool, err error) {
	u, err := disk.GetDiskUsage(dir)
	switch {
	case errors.Is(err, vfs.ErrUnsupported):
		return Space{}, false, nil
	case err != nil:
		return Space{}, false, fmt.Errorf("look for free space at %s: %w", dir, err)
	}
	// A file system without a fixed size, such as ramfs, reports two zeros. It is not full.
	if u.TotalBytes == 0 && u.AvailBytes == 0 {
		return Space{}, false, nil
	}
	return Space{Free: int64(u.AvailBytes), Total: int64(u.TotalBytes)}, true, nil
}

// Ballast is a file that reserves disk space, to be deleted when the disk is full.
type Ballast struct {
	Disk vfs.FS
	Path string
	Size int64
}

// There reports whether the file exists at its full size.
func (b Ballast) There() bool {
	s, err := b.Disk.Stat(b.Path)
	return err == nil && s.Size() >= b.Size
}

// Fill creates the file, and removes it again on error.
func (b Ballast) Fill() error {
	if b.Size == 0 || b.There() {
		return nil
	}
	f, err := b.Disk.OpenReadWrite(b.Path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("make the ballast: %w", err)
	}
	if err = b.fill(f); err != nil {
		return errors.Join(fmt.Errorf("make the ballast: %w", err), f.Close(), b.remove())
	}
	return f.Close()
}

// fill preallocates the space, or writes zeros if that fails. Writing the last byte sets the size, which marks
// completion.
func (b Ballast) fill(f vfs.File) error {
	if f.Preallocate(0, b.Size) != nil {
		zeros := make([]byte, 1<<20)
		for at := int64(0); at < b.Size; at += int64(len(zeros)) {
			if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), b.Size-at)], at); err != nil {
				return err
			}
		}
	}
	_, err := f.WriteAt([]byte{0}, b.Size-1)
	return err
}

// Drop deletes the file, and reports whether it was there.
func (b Ballast) Drop() (dropped bool, err error) {
	if _, err := b.Disk.Stat(b.Path); err != nil {
		return false, nil //nolint:nilerr // it is not there
	}
	return true, b.remove()
}

func (b Ballast) remove() error {
	if err := b.Disk.Remove(b.Path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("delete the ballast: %w", err)
	}
	return nil
}
