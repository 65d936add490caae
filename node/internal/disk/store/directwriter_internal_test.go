package store

import (
	"bytes"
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
	for _, isDirect := range []bool{false, true} {
		writer := &directWriter{file: &unsyncableFile{}, isDirect: isDirect}
		if err := writer.Write(make([]byte, smallestDirectWrite)); !errors.Is(err, syscall.EIO) {
			t.Errorf("with isDirect %t, the write returned %v, want the error of the sync", isDirect, err)
		}
	}
}

// shortWriteFile ends its first write inside a block. Direct I/O cannot continue from there, so that
// write returns EINVAL.
type shortWriteFile struct {
	vfs.File

	content []byte
}

func (*shortWriteFile) Fd() uintptr     { return vfs.InvalidFd }
func (*shortWriteFile) SyncData() error { return nil }

func (f *shortWriteFile) Write(p []byte) (int, error) {
	if len(f.content) == 0 {
		f.content = bytes.Clone(p[:directAlignment+100])
		return len(f.content), syscall.EINVAL
	}
	f.content = append(f.content, p...)
	return len(p), nil
}

func TestDirectWriterContinuesAtTheEndOfAShortWrite(t *testing.T) {
	file := &shortWriteFile{}
	writer := &directWriter{file: file, isDirect: true}
	want := bytes.Repeat([]byte("01234567"), smallestDirectWrite/8)
	if err := writer.Write(want); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(file.content, want) {
		t.Errorf("the file's %d bytes differ from the %d that were written", len(file.content), len(want))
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
