package store

import (
	"bufio"
	"errors"
	"strings"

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
