//go:build !linux

package store

import "github.com/cockroachdb/pebble/v2/vfs"

// evict does nothing on a system without posix_fadvise.
func evict(vfs.File) {}

// setDirectIO fails on a system without O_DIRECT.
func setDirectIO(vfs.File, bool) bool { return false }

// readUncached reads nothing on a system without O_DIRECT.
func readUncached(vfs.File, []byte, int64) int { return 0 }
