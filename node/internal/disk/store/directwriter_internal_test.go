package store

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// unsyncableFile accepts all writes, and fails to sync them.
type unsyncableFile struct {
	vfs.File

	isClosed bool
}

func (*unsyncableFile) Fd() uintptr                 { return vfs.InvalidFd }
func (*unsyncableFile) Write(p []byte) (int, error) { return len(p), nil }
func (*unsyncableFile) SyncData() error             { return syscall.EIO }

func (f *unsyncableFile) Close() error {
	f.isClosed = true
	return nil
}

// The kernel reports lost data only once, so the sync at the end of the file could succeed.
func TestDirectWriterReportsAFailedSync(t *testing.T) {
	writer := newDirectWriter(&unsyncableFile{})
	if err := writer.Write(make([]byte, smallestDirectWrite)); !errors.Is(err, syscall.EIO) {
		t.Errorf("the write returned %v, want the error of the sync", err)
	}
}

// A deleted file keeps its space while it is open, so a full disk would stay full.
func TestDirectWriterClosesAnAbortedFile(t *testing.T) {
	file := &unsyncableFile{}
	newDirectWriter(file).Abort()
	if !file.isClosed {
		t.Error("the file is still open")
	}
}
