//go:build !linux

package store

import "github.com/cockroachdb/pebble/v2/vfs"

// evict does nothing on a system without posix_fadvise.
func evict(vfs.File) {}

// readUncached reads nothing on a system without RWF_DONTCACHE.
func readUncached(vfs.File, []byte, int64) int { return 0 }
