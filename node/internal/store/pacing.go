package store

import (
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// Pebble's categories of sstables.
	flushOutput      vfs.DiskWriteCategory = "pebble-memtable-flush"
	compactionOutput vfs.DiskWriteCategory = "pebble-compaction"

	flushPause      = 5 * time.Millisecond   // for each tableBuffer: a memtable takes under a second
	compactionPause = 16 * time.Millisecond  // likewise: at most 8 MiB a second
	deletionPause   = 20 * time.Millisecond  // for each file
	calmInterval    = 500 * time.Millisecond // pacing needs this long between two samples: less than 2 MiB of commits a second
)

// errPostponed fails the compactions for which pebble's Open or Close would wait. Pebble repeats them later.
var errPostponed = errors.New("the compaction is postponed")

// pacer slows flushes and compactions down while few writes arrive. At full speed they take a processor and the disk
// from requests, although no write waits for them.
type pacer struct {
	opened  atomic.Bool
	urgent  atomic.Int32 // operations that wait for a flush
	closing atomic.Bool
	busyAt  atomic.Pointer[time.Time] // last sample that found many writes or a backlog
}

func (p *pacer) calm() bool {
	at := p.busyAt.Load()
	return p.opened.Load() && p.urgent.Load() == 0 && !p.closing.Load() && (at == nil || time.Since(*at) > calmInterval)
}

// pacedFS applies a pacer to the output of flushes and compactions.
type pacedFS struct {
	vfs.FS

	pacer *pacer
}

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == compactionOutput && !fs.pacer.opened.Load() {
		return nil, errPostponed
	}
	f, err := fs.FS.Create(name, c)
	if err != nil || c != flushOutput && c != compactionOutput {
		return f, err
	}
	return &pacedFile{File: f, synced: syncedFile{File: f}, pacer: fs.pacer, category: c}, nil
}

// Remove implements vfs.FS. Freeing many blocks at once delays syncs. Pebble can pace deletions too, but its Close then
// waits for all of them. Here they are left to the next Open, which finds the obsolete files again.
func (fs pacedFS) Remove(name string) error {
	switch {
	case !strings.HasSuffix(name, ".sst") || !fs.pacer.opened.Load():
	case fs.pacer.closing.Load():
		return nil
	case fs.pacer.calm():
		time.Sleep(deletionPause)
	}
	return fs.FS.Remove(name)
}

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

type pacedFile struct {
	vfs.File

	pacer    *pacer
	synced   syncedFile // the same file, for paced writes
	category vfs.DiskWriteCategory
}

// Write implements vfs.File.
func (f *pacedFile) Write(p []byte) (int, error) {
	switch {
	case f.category == compactionOutput && f.pacer.closing.Load():
		return 0, errPostponed
	case len(p) < tableBuffer || !f.pacer.calm():
		return f.File.Write(p)
	case f.category == compactionOutput:
		time.Sleep(compactionPause)
	default:
		time.Sleep(flushPause)
	}
	return f.synced.Write(p)
}
