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

// setDirectIO switches direct I/O on or off for an open file, and reports whether that succeeded.
// Some file systems have no direct I/O.
func setDirectIO(f vfs.File, isOn bool) bool {
	fd := f.Fd()
	if fd == vfs.InvalidFd {
		return false
	}
	flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
	if err != nil {
		return false
	}
	flags &^= unix.O_DIRECT
	if isOn {
		flags |= unix.O_DIRECT
	}
	_, err = unix.FcntlInt(fd, unix.F_SETFL, flags)
	return err == nil
}

// readUncached reads without adding to the page cache, and returns the number of bytes. It uses
// direct I/O unless the bytes are in the page cache already, so p must come from alignedBuffer, and
// offset must be a multiple of directAlignment.
//
// It returns 0 on an error. That includes a kernel before 6.5, which cannot tell which pages are
// cached, and a file system without direct I/O.
func readUncached(f vfs.File, p []byte, offset int64) int {
	fd := f.Fd()
	if fd == vfs.InvalidFd {
		return 0
	}
	var pages unix.Cachestat_t
	wanted := unix.CachestatRange{Off: uint64(offset), Len: uint64(len(p))}
	if err := unix.Cachestat(uint(fd), &wanted, &pages, 0); err != nil {
		return 0
	}
	isCached := int(pages.Cache)*unix.Getpagesize() >= len(p)
	if !isCached {
		if !setDirectIO(f, true) {
			return 0
		}
		defer setDirectIO(f, false)
	}
	n, err := unix.Pread(int(fd), p, offset)
	if err != nil {
		return 0
	}
	return n
}
