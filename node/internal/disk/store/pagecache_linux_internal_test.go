//go:build linux

package store

import (
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A scan falls back to ordinary reads when the load rises. If direct I/O were still switched on,
// they would fail for their alignment, and a failed read stops the node.
func TestOrdinaryReadWorksAfterAnUncachedRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "table.sst")
	file, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	// The first chunk is a hole, which is not in the page cache.
	if _, err = file.WriteAt([]byte("row"), uncachedChunk); err != nil {
		t.Fatal(err)
	}
	if readUncached(file, alignedBuffer(uncachedChunk)[:uncachedChunk], 0) == 0 {
		t.Skip("needs cachestat and a file system with direct I/O")
	}
	if _, err = file.ReadAt(make([]byte, 2), uncachedChunk+1); err != nil {
		t.Errorf("the unaligned read failed: %v", err)
	}
}
