package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// diskWithoutFreeBytes reports its total size, and no free space.
type diskWithoutFreeBytes struct {
	vfs.FS

	totalBytes uint64
}

func (d diskWithoutFreeBytes) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: d.totalBytes}, nil
}

// If ramfs counted as a disk without free space, every large compaction on it would fail.
func TestSpaceOfADiskWithoutASizeIsUnknown(t *testing.T) {
	for totalBytes, wantKnown := range map[uint64]bool{0: false, 1 << 30: true} {
		_, known, err := SpaceOf(diskWithoutFreeBytes{totalBytes: totalBytes}, "db")
		if known != wantKnown || err != nil {
			t.Errorf("a disk of %d bytes: known is %t, and the error is %v", totalBytes, known, err)
		}
	}
}
