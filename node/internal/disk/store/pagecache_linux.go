package store

import (
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// evict drops the synced part of a file from the page cache.
func evict(f vfs.File) {
	if fd := f.Fd(); fd != vfs.InvalidFd {
		_ = unix.Fadvise(int(fd), 0, 0, unix.FADV_DONTNEED) // only a hint
	}
}

// readUncached reads without adding to the page cache, and returns the number of bytes. Pages that were cached stay. It
// returns 0 on an error, which includes a kernel before 6.14 and a file system without RWF_DONTCACHE.
func readUncached(f vfs.File, p []byte, offset int64) int {
	fd := f.Fd()
	if fd == vfs.InvalidFd {
		return 0
	}
	n, err := unix.Preadv2(int(fd), [][]byte{p}, offset, unix.RWF_DONTCACHE)
	if err != nil {
		return 0
	}
	return n
}
