package store

import (
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// unlockedFS skips pebble's lock, whose file pebble opens for writing even in read-only mode.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }
