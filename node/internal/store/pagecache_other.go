//go:build !linux

package store

import "github.com/cockroachdb/pebble/v2/vfs"

// evict does nothing on a system without posix_fadvise.
func evict(vfs.File) {}
