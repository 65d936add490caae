package store

import (
	"bufio"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableBuffer is the size of the writes to a large sstable. Pebble's own buffer has 4 KiB, which
// costs two system calls for each block.
const tableBuffer = 128 << 10

// bufferedFS buffers the writes to sstables. They are written in sequence, and read only after Close.
type bufferedFS struct{ vfs.FS }

// Create implements vfs.FS.
func (fs bufferedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &bufferedFile{File: f}, nil
}

// Unwrap implements vfs.FS.
func (fs bufferedFS) Unwrap() vfs.FS { return fs.FS }

// bufferedFile gets its buffer after tableBuffer bytes, so that a small file allocates none.
type bufferedFile struct {
	vfs.File

	direct int // bytes written before the buffer
	buffer *bufio.Writer
}

// Write implements vfs.File.
func (f *bufferedFile) Write(p []byte) (int, error) {
	if f.direct < tableBuffer {
		f.direct += len(p)
		return f.File.Write(p)
	}
	if f.buffer == nil {
		f.buffer = bufio.NewWriterSize(f.File, tableBuffer)
	}
	return f.buffer.Write(p)
}

func (f *bufferedFile) flush() error {
	if f.buffer == nil {
		return nil
	}
	return f.buffer.Flush()
}

// Sync implements vfs.File.
func (f *bufferedFile) Sync() error { return errors.Join(f.flush(), f.File.Sync()) }

// SyncData implements vfs.File.
func (f *bufferedFile) SyncData() error { return errors.Join(f.flush(), f.File.SyncData()) }

// SyncTo implements vfs.File.
func (f *bufferedFile) SyncTo(length int64) (bool, error) {
	if err := f.flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

// Close implements vfs.File.
func (f *bufferedFile) Close() error { return errors.Join(f.flush(), f.File.Close()) }

// Pebble allocates more than a memtable's size for each WAL file, and keeps up to a dozen obsolete ones for reuse. That
// makes syncs cheaper, but on a small disk it can take more than the reserve.

// walFile is a WAL that is not allocated ahead while space is scarce.
type walFile struct {
	vfs.File

	disk vfs.FS
	dir  string
}

// Preallocate implements vfs.File.
func (f walFile) Preallocate(offset, length int64) error {
	if s, known, _ := SpaceOf(f.disk, f.dir); known && s.Free < scarceSpace {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

// ReuseForWrite implements vfs.FS. Pebble reuses only WALs.
func (fs pacedFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(from, to, c)
	if err != nil {
		return nil, err
	}
	return walFile{f, fs.FS, fs.PathDir(to)}, nil
}

// walFiles returns the names of the WAL files. All are obsolete once a later flush has ended.
func (d *DB) walFiles() []string {
	names, err := d.fs.List(d.dir)
	if err != nil {
		d.events.backgroundError(err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !isLog(name) })
}

// removeWALs removes obsolete WAL files. Pebble renames a file before it reuses it, and watchedFS creates one that is missing.
func (d *DB) removeWALs(names []string) {
	for _, name := range names {
		if err := d.fs.Remove(d.fs.PathJoin(d.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			d.events.backgroundError(err)
		}
	}
}

// writeBackBytes is the interval at which background writers sync their files.
const writeBackBytes = 256 << 10

// syncedFile syncs a large file in small steps. A sync empties the whole device's cache, so data that was merely
// written back would be flushed by the next WAL sync, for which a client waits.
type syncedFile struct {
	vfs.File

	unsynced int
	next     time.Time // earliest next sync; a slow disk spends at most half of the time on them
}

// Write implements vfs.File.
func (f *syncedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	begun := time.Now()
	f.unsynced += n
	if err != nil || f.unsynced < writeBackBytes || begun.Before(f.next) {
		return n, err
	}
	err = f.SyncData()
	f.unsynced = 0
	f.next = begun.Add(2 * time.Since(begun))
	return n, err
}
