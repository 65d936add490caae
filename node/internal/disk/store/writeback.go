package store

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// writeBackBytes is the interval at which background writers sync their files.
const writeBackBytes = 256 << 10

// syncedFile syncs a large file in small steps. A sync empties the whole device's cache, so data that was merely
// written back would be flushed by the next WAL sync, for which a client waits.
type syncedFile struct {
	vfs.File

	unsynced int
	next     time.Time // earliest next sync; a slow disk spends at most half of the time on them
}

// Write implements vfs.File.
func (f *syncedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	begun := time.Now()
	f.unsynced += n
	if err != nil || f.unsynced < writeBackBytes || begun.Before(f.next) {
		return n, err
	}
	err = f.SyncData()
	f.unsynced = 0
	f.next = begun.Add(2 * time.Since(begun))
	return n, err
}
