package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/sys/notify"
	"tidal/node/kit/defects"
)

const (
	sideSuffix    = ".entry"
	sweepInterval = 500 * time.Millisecond
	keepSweeps    = 6        // sweeps for which a free file waits for reuse
	sweepBytes    = 16 << 20 // bytes that one sweep deletes; deleting many files at once delays syncs
)

// sideFiles tracks the files of sideloaded payloads. Files are reused, because overwriting allocates neither blocks nor
// pages, and its sync writes no metadata.
type sideFiles struct {
	fs       vfs.FS
	dir      string
	minBytes int
	timed    bool // sideloadTime applies
	defect   Defect

	mu struct {
		sync.Mutex
		used map[uint32]*sideFile // may be referenced; the files of open batches are not listed
		free []*sideFile          // oldest first
		last uint32               // highest file number
	}
}

// sideFile belongs to a batch while it is written, and then to Sweep.
type sideFile struct {
	number uint32
	key    []byte // nil: the file is from an earlier run, and its header is unread
	size   int    // of its largest payload; 0: unknown
	linked bool   // its directory entry is known to be durable
	idle   int    // sweeps since it became free
}

// listSideFiles finds the files of earlier runs.
func listSideFiles(disk vfs.FS, dir string, o Options) (*sideFiles, error) {
	s := &sideFiles{fs: disk, dir: dir, minBytes: cmp.Or(o.SideloadBytes, sideloadBytes), timed: o.Paced, defect: o.Defect}
	s.mu.used = map[uint32]*sideFile{}
	names, err := disk.List(dir)
	for _, name := range names {
		digits, is := strings.CutSuffix(name, sideSuffix)
		if n, bad := strconv.ParseUint(digits, 10, 32); is && bad == nil {
			s.mu.used[uint32(n)] = &sideFile{number: uint32(n)}
			s.mu.last = max(s.mu.last, uint32(n))
		}
	}
	return s, err
}

func (s *sideFiles) path(number uint32) string {
	return s.fs.PathJoin(s.dir, fmt.Sprintf("%06d%s", number, sideSuffix))
}

func (s *sideFiles) has(number uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.used[number] != nil
}

// acquire returns a free file that is at most twice as large or as small as a payload, or a new one.
func (s *sideFiles) acquire(key []byte, size int) *sideFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, f := range slices.Backward(s.mu.free) {
		if f.size <= 2*size && size <= 2*f.size {
			s.mu.free = slices.Delete(s.mu.free, i, i+1)
			f.key = slices.Clone(key)
			f.size = max(f.size, size)
			f.idle = 0
			return f
		}
	}
	s.mu.last++
	return &sideFile{number: s.mu.last, key: slices.Clone(key), size: size}
}

// adopt takes over the files of a batch that has ended.
func (s *sideFiles) adopt(files []*sideFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range files {
		s.mu.used[f.number] = f
	}
}

// inUse returns the files that may be referenced, by number.
func (s *sideFiles) inUse() []*sideFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := make([]*sideFile, 0, len(s.mu.used))
	for _, f := range s.mu.used {
		files = append(files, f)
	}
	slices.SortFunc(files, func(a, b *sideFile) int { return cmp.Compare(a.number, b.number) })
	return files
}

// recycle frees files for reuse, and returns the free files that are due for deletion.
func (s *sideFiles) recycle(files []*sideFile) (expired []*sideFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range files {
		delete(s.mu.used, f.number)
	}
	// deletion must keep up with any rate of writes
	bytes := 0
	backlog := len(s.mu.free) / 8
	s.mu.free = slices.DeleteFunc(append(s.mu.free, files...), func(f *sideFile) bool {
		f.idle++
		if f.idle <= keepSweeps || (bytes >= sweepBytes && len(expired) >= backlog) {
			return false
		}
		bytes += cmp.Or(f.size, sweepBytes/4)
		expired = append(expired, f)
		return true
	})
	return expired
}

// Sweep frees the sideloaded files whose keys were deleted or replaced. Calls must not overlap.
func (d *DB) Sweep() error {
	var unreferenced []*sideFile
	for _, f := range d.side.inUse() {
		if !d.references(f) {
			unreferenced = append(unreferenced, f)
		}
	}
	// A crash would bring back the references whose deletion is not synced yet.
	if len(unreferenced) > 0 && !defects.On(d.side.defect == SideloadFreedEarly) {
		if err := d.db.LogData(nil, pebble.Sync); err != nil {
			return fmt.Errorf("sync before sideloaded files are reused: %w", err)
		}
	}
	for _, f := range d.side.recycle(unreferenced) {
		if err := d.fs.Remove(d.side.path(f.number)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.events.backgroundError(err)
			d.side.adopt([]*sideFile{f})
		}
	}
	return nil
}

// references reports whether the database may refer to a file. After an error the file is kept for the next sweep.
func (d *DB) references(f *sideFile) bool {
	var err error
	if f.key == nil {
		if f.key, err = d.side.readKey(f.number); err != nil {
			return true
		}
	}
	value, _, err := d.Get(f.key)
	return err != nil || readReference(value).file == f.number
}

// RunSweeps calls Sweep periodically until ctx ends.
func (d *DB) RunSweeps(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-notify.Tick(sweepInterval):
		}
		if d.Load() == LoadFull {
			continue // the sync might stall
		}
		if err := d.Sweep(); err != nil {
			return err
		}
	}
}
