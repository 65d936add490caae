package store

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// Pebble's categories of sstables.
	flushOutput      vfs.DiskWriteCategory = "pebble-memtable-flush"
	compactionOutput vfs.DiskWriteCategory = "pebble-compaction"

	// Rates while the database is calm, in bytes a second.
	flushRate      = 3 << 20  // above the rate of commits
	forcedRate     = 24 << 20 // of a flush that Flush or Ingest has forced: a memtable takes under a second
	compactionRate = 4 << 20
	deletionRate   = 16 << 20

	// slowdownDuringCopy divides the rates of compactions and deletions: see Options.Copying.
	slowdownDuringCopy = 8

	forcedFor    = 2 * time.Second        // duration of forcedRate
	deletionStep = 512 << 10              // bytes that one truncation frees
	ampleSpace   = 16 << 30               // free bytes below which deletions are not paced
	pauseStep    = 8 * time.Millisecond   // interval at which a pause checks whether it must end
	maxYield     = time.Second            // for each write, so that a compaction never stops
	startHold    = time.Second            // after Open, for compactions, deletions and statistics: a restarted node's clients are waiting
	maxHeld      = 5 * time.Second        // longest wait of one deletion for the end of a hold
	calmInterval = 500 * time.Millisecond // pacing needs this long between two samples: less than 2 MiB of commits a second
)

// errPostponed fails a compaction for which pebble's Close would wait. Pebble repeats it later.
var errPostponed = errors.New("the compaction is postponed")

// pacer slows flushes and compactions down while few writes arrive. At full speed they take a processor and the disk
// from requests, although no write waits for them.
type pacer struct {
	scheduler scheduler     // while it holds compactions back, deletions wait too
	closed    chan struct{} // closed when Close begins

	yield    func() bool // see Options.Yield; may be nil
	copying  func() bool // see Options.Copying; may be nil
	full     func() bool // see Options.Full; may be nil
	noSpace  func()      // see Options.NoSpace; may be nil
	heavy    atomic.Bool // the last sample found a heavy load
	opened   atomic.Bool
	started  atomic.Bool               // startHold has passed
	urgent   atomic.Int32              // operations that wait for a flush
	busyAt   atomic.Pointer[time.Time] // last sample that found many writes or a backlog
	forcedAt atomic.Pointer[time.Time] // last forced flush
	noRoomAt atomic.Pointer[time.Time] // last compaction that did not fit
}

func within(at *time.Time, d time.Duration) bool { return at != nil && time.Since(*at) <= d }

func (p *pacer) endStartHold() {
	p.started.Store(true)
	p.scheduler.release()
}

func (p *pacer) closing() bool {
	select {
	case <-p.closed:
		return true
	default:
		return false
	}
}

// sleep waits for a duration, or until Close begins.
func (p *pacer) sleep(d time.Duration) {
	select {
	case <-p.closed:
	case <-time.After(d):
	}
}

func (p *pacer) calm() bool {
	return p.opened.Load() && p.urgent.Load() == 0 && !p.closing() && !within(p.busyAt.Load(), calmInterval) && !p.diskFull()
}

func (p *pacer) diskFull() bool { return p.full != nil && p.full() }

// pause waits for the time that bytes take at a rate, or until the calm ends.
func (p *pacer) pause(bytes, rate int64) {
	end := time.Now().Add(time.Duration(bytes) * time.Second / time.Duration(rate))
	for p.calm() && time.Until(end) > 0 {
		p.sleep(min(time.Until(end), pauseStep))
	}
}

// leaveRoomForCopy returns the rate of background work, which is lower while the node copies a
// snapshot. A backlog or a full disk still ends all pacing.
func (p *pacer) leaveRoomForCopy(usualRate int64) int64 {
	if p.copying != nil && p.copying() {
		return usualRate / slowdownDuringCopy
	}
	return usualRate
}

func (p *pacer) yields() bool { return p.yield != nil && p.yield() }

// giveWay pauses a compaction while more urgent work needs the processors.
func (p *pacer) giveWay() {
	for begun := time.Now(); p.yields() && !p.heavy.Load() && !p.closing() && time.Since(begun) < maxYield; {
		p.sleep(pauseStep)
	}
}

// awaitRelease delays a deletion during a hold. The wait is bounded, because a failed flush deletes its output
// while Open waits for it.
func (p *pacer) awaitRelease() {
	for begun := time.Now(); p.scheduler.held() && p.urgent.Load() == 0 && !p.closing() && time.Since(begun) < maxHeld; {
		p.sleep(pauseStep)
	}
}

// PrepareClose abandons the running compaction, and holds further ones and deletions back, so that they delay neither
// Close nor the next Open. A backlog ends the hold. It needs Options.Paced.
func (d *DB) PrepareClose() {
	if d.Load() == LoadLight {
		d.pacer.scheduler.hold()
	}
}

// pacedFS applies a pacer to the output of flushes and compactions.
type pacedFS struct {
	vfs.FS

	pacer *pacer
}

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	if err == nil && isLog(name) {
		return walFile{f, fs.FS, fs.PathDir(name)}, nil
	}
	if err != nil || (c != flushOutput && c != compactionOutput) {
		return f, err
	}
	if c == compactionOutput {
		f = fs.bound(f, name)
	}
	return &pacedFile{File: f, synced: syncedFile{File: f}, pacer: fs.pacer, category: c}, nil
}

// Remove implements vfs.FS. Freeing many blocks at once delays syncs. Pebble can pace deletions too, but its Close then
// waits for all of them. Here they are left to the next Open, which finds the obsolete files again.
func (fs pacedFS) Remove(name string) error {
	table := strings.HasSuffix(name, ".sst")
	if (table || isLog(name)) && fs.hasAmpleSpace(name) {
		fs.shrink(name)
	}
	if table && fs.pacer.closing() { // a WAL is deleted in any case, because each Open leaves one
		return nil
	}
	return fs.FS.Remove(name)
}

// shrink truncates a file in paced steps while the calm lasts. A disk that discards a whole sstable blocks for
// milliseconds. A file with another hard link, such as an ingested one, must keep its content.
func (fs pacedFS) shrink(name string) {
	fs.pacer.awaitRelease()
	info, err := fs.Stat(name)
	if err != nil {
		return
	}
	if stat, onDisk := info.Sys().(*syscall.Stat_t); !onDisk || stat.Nlink != 1 {
		return
	}
	for size := info.Size(); size > 0 && err == nil && fs.pacer.calm(); {
		fs.pacer.pause(deletionStep, fs.pacer.leaveRoomForCopy(deletionRate))
		size = (size - 1) / deletionStep * deletionStep
		err = os.Truncate(name, size)
		fs.pacer.awaitRelease()
	}
}

func (fs pacedFS) hasAmpleSpace(name string) bool {
	usage, err := fs.GetDiskUsage(fs.PathDir(name))
	return err == nil && usage.AvailBytes >= ampleSpace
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
	if f.category == compactionOutput && len(p) >= tableBuffer {
		f.pacer.giveWay()
	}
	switch {
	case f.category == compactionOutput && (f.pacer.closing() || f.pacer.scheduler.held()):
		return 0, errPostponed
	case len(p) < tableBuffer || !f.pacer.calm():
		return f.File.Write(p)
	case f.category == compactionOutput:
		f.pacer.pause(int64(len(p)), f.pacer.leaveRoomForCopy(compactionRate))
	case within(f.pacer.forcedAt.Load(), forcedFor):
		f.pacer.pause(int64(len(p)), forcedRate)
	default:
		f.pacer.pause(int64(len(p)), flushRate)
	}
	return f.synced.Write(p)
}
