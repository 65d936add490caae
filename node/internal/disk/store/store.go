package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/sys/quota"
)

// pebbleFormat is pinned rather than pebble's newest, so that a downgraded release can still read the data. It may rise
// only with the cluster's feature level.
const pebbleFormat = pebble.FormatWALSyncChunks

// The default size of the block cache, which the memory limit scales.
const (
	cacheBytes    = 192 << 20
	minCacheBytes = 64 << 20
)

// filterBits is the size of the Bloom filters, in bits per key.
const filterBits = 10

// maxLevel0Files is the number of files from which level 0 is compacted even if they do not overlap, as after ascending
// keys. The files that stay there must all be rewritten when the first random writes arrive.
const maxLevel0Files = 64

// ErrStop ends a Scan early without an error.
var ErrStop = errors.New("stop the scan")

// Options of a database.
type Options struct {
	FS    vfs.FS       // nil: the real disk
	Log   *slog.Logger // nil: nothing is logged
	Fatal func(error)  // called once when the disk can no longer be trusted, mostly with a *DiskError; nil: ignored
	// CacheBytes bounds the cache of table blocks; 0: a part of the memory limit. Pebble subtracts the memtables from it.
	CacheBytes int64
	ReadOnly   bool // open an existing database without writing or locking: the caller keeps writers out
	OpenFiles  int  // bounds the sstables that are kept open; 0: 4096
	// NoSpace, if set, is called to free space when a write finds the disk full. All writes wait for it, and the failed
	// one is retried once.
	NoSpace func()
	// Opening receives the progress of Open through the manifest and the logs; it may be nil.
	Opening func(file string, offset int64)
	// Synced is told the time of each sync of the WAL. It may be nil.
	Synced func(time.Duration)
	// Paced spreads flushes, compactions and deletions over time while few writes arrive, and keeps the
	// latter two from delaying a restart. It also bounds the time of sideloading. It needs WatchLoad.
	Paced bool
	// Yield, if set, reports whether more urgent work needs the processors. Meanwhile compactions pause, unless the load
	// is heavy, and the load counts as busy. It needs Paced.
	Yield func() bool
	// Copying, if set, reports whether the node sends or receives a snapshot. Paced compactions and
	// deletions are then slower still, so that requests do not wait for both. It needs Paced.
	Copying func() bool
	// Full, if set, reports whether the disk is full. Meanwhile nothing is paced, and RunReclaim takes small gains too.
	Full func() bool
	// SideloadBytes is the smallest payload that Batch.Sideload accepts; 0: 256 KiB.
	SideloadBytes int
	SpillBytes    int // the size from which Batch.Spill writes files; 0: 16 MiB
	Defect        Defect
}

// Defect injects a deliberate bug that a test must detect. The zero value injects none.
type Defect uint8

// The defects.
const (
	NoDefect           Defect = iota
	SideloadNotSynced         // a sideloaded payload is not synced
	SideloadNotLinked         // the directory entry of its file is not synced
	SideloadFreedEarly        // its file is reused before the deletion of its key is synced
)

// DB is a node's database. It is safe for concurrent use.
type DB struct {
	db       *pebble.DB
	events   *events
	fs       vfs.FS
	load     load
	bulk     *bulkSpans
	changes  changeLog
	skips    skipLog
	readers  readers
	dir      string
	pacer    *pacer
	side     *sideFiles
	format   atomic.Uint64
	recorded atomic.Pointer[extent] // the manifest length last recorded in the database
	unsynced atomic.Bool            // there are commits since the last synced batch
	mark     *mark                  // nil: the database is read only

	unflushed  *unflushed
	spillBytes int
	spilled    atomic.Uint64 // files so far
}

// Open opens or creates the database in dir. It refuses formats newer than Format. After Options.Fatal is called, Open
// and all methods may block forever.
func Open(dir string, o Options) (*DB, error) {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	ev := &events{log: o.Log, fatal: o.Fatal}
	disk := o.FS
	if o.ReadOnly {
		disk = unlockedFS{disk}
	}
	if o.NoSpace != nil {
		disk = vfs.OnDiskFull(disk, o.NoSpace)
	}
	if ev.log == nil {
		ev.log = slog.New(slog.DiscardHandler)
	}
	ev.disk = &watchedFS{FS: disk, log: ev.log, report: func(e *DiskError) { ev.reportFatal(e) }, hasFatal: o.Fatal != nil, opening: o.Opening, synced: o.Synced}
	cache := pebble.NewCache(cmp.Or(o.CacheBytes, max(quota.ProcessMemory().Scale(cacheBytes), minCacheBytes)))
	defer cache.Unref()
	po := pebbleOptions(o)
	pace := &pacer{yield: o.Yield, copying: o.Copying, full: o.Full, noSpace: o.NoSpace, closed: make(chan struct{})}
	po.Cache = cache
	po.FS = bufferedFS{ev.disk}
	po.Logger = ev
	if o.Paced {
		po.FS = bufferedFS{pacedFS{ev.disk, pace}}
		po.Experimental.CompactionScheduler = &pace.scheduler
		pace.scheduler.hold()
	}
	po.EventListener = ev.listener()
	bulk := &bulkSpans{}
	pending := &unflushed{}
	po.Experimental.SpanPolicyFunc = bulk.policy
	po.EventListener.WALCreated = pending.rotate
	po.EventListener.FlushBegin = pending.beginFlush
	po.EventListener.FlushEnd = func(info pebble.FlushInfo) {
		bulk.flushed(info)
		pending.endFlush(info)
	}
	whole, err := intactManifest(ev.disk, dir)
	if err != nil {
		return nil, fmt.Errorf("open the database in %s: %w", dir, err)
	}
	pdb, err := openPebble(dir, po, ev.disk)
	if err != nil {
		return nil, fmt.Errorf("open the database in %s: %w", dir, err)
	}
	ev.disk.opened.Store(true)
	pace.opened.Store(true)
	if o.Paced {
		time.AfterFunc(startHold, pace.endStartHold)
	}
	d := &DB{db: pdb, dir: dir, events: ev, fs: ev.disk, bulk: bulk, unflushed: pending, pacer: pace, load: load{wake: make(chan struct{}, 1)}}
	d.spillBytes = cmp.Or(o.SpillBytes, spillBytes)
	if err := d.check(dir, whole, o); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// pebbleOptions returns the format and the tuning of the database.
func pebbleOptions(o Options) *pebble.Options {
	po := &pebble.Options{
		FormatMajorVersion:          pebbleFormat,
		ReadOnly:                    o.ReadOnly,
		MemTableSize:                memtableBytes,
		MemTableStopWritesThreshold: stopMemtables,
		L0CompactionThreshold:       4,
		L0StopWritesThreshold:       stopSublevels,
		L0CompactionFileThreshold:   maxLevel0Files,
		MaxOpenFiles:                cmp.Or(o.OpenFiles, 4096),
		// Open replays the manifest. Pebble keeps a longer one until its edits outweigh the list of files.
		MaxManifestFileSize: 64 << 10,
		// Each file costs a sync and time at the start; larger ones make longer compactions.
		TargetFileSizes: [...]int64{8 << 20, 8 << 20, 8 << 20, 16 << 20, 32 << 20, 64 << 20, 128 << 20},
	}
	for i := range po.Levels {
		po.Levels[i].FilterPolicy = bloom.FilterPolicy(filterBits)
	}
	return po
}

// check reads the files that are not pebble's, and refuses a database that is incomplete or too new.
func (d *DB) check(dir string, manifest *extent, o Options) (err error) {
	if d.side, err = listSideFiles(d.fs, dir, o); err != nil {
		return fmt.Errorf("list the sideloaded entries: %w", err)
	}
	if err = d.checkManifest(dir, manifest); err != nil {
		return err
	}
	if err = d.checkFormat(o.ReadOnly); err != nil || o.ReadOnly {
		return err
	}
	if err = d.checkMark(dir); err != nil {
		return err
	}
	return d.RemoveFolder(d.fs.PathJoin(dir, spillFolder)) // of batches that a crash has cut off
}

// openPebble opens pebble, and reports corruption and panics on unexpected data as ErrDamaged. Pebble does not name the
// damaged file, so the error names the file last read.
func openPebble(dir string, o *pebble.Options, disk *watchedFS) (db *pebble.DB, err error) {
	damaged := func(cause error) error {
		at := disk.lastRead()
		return &DiskError{Op: "check", Path: at.name, Offset: at.bytes, Err: fmt.Errorf("%w: %w", ErrDamaged, cause)}
	}
	defer func() {
		if r := recover(); r != nil {
			err = damaged(fmt.Errorf("%v", r))
		}
	}()
	db, err = pebble.Open(dir, o)
	if pebble.IsCorruptionError(err) {
		return db, damaged(err)
	}
	// Pebble does not classify an invalid OPTIONS file as corruption.
	_, system := errors.AsType[syscall.Errno](err)
	if err != nil && !system && strings.HasPrefix(filepath.Base(disk.lastRead().name), "OPTIONS-") {
		return db, damaged(err)
	}
	return db, err
}

// Get returns a copy of key's value, and whether the key exists.
func (d *DB) Get(key []byte) (value []byte, found bool, err error) {
	if err = d.readers.begin(); err != nil {
		return nil, false, err
	}
	defer d.readers.end()
	return get(d.db, key)
}

func get(from pebble.Reader, key []byte) (value []byte, found bool, err error) {
	v, closer, err := from.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("read from the database: %w", err)
	}
	value = append(make([]byte, 0, len(v)), v...)
	if err := closer.Close(); err != nil {
		return nil, false, fmt.Errorf("read from the database: %w", err)
	}
	return value, true, nil
}

// Scan calls f for each key in [lo, hi), in order. The slices are valid only during the call. An error from f ends the
// scan and is returned, unless it is ErrStop.
func (d *DB) Scan(lo, hi []byte, f func(key, value []byte) error) error {
	if err := d.readers.begin(); err != nil {
		return err
	}
	defer d.readers.end()
	it, err := d.db.NewIter(&pebble.IterOptions{LowerBound: lo, UpperBound: hi})
	if err != nil {
		return fmt.Errorf("scan the database: %w", err)
	}
	var ferr error
	for ok := it.First(); ok && ferr == nil; ok = it.Next() {
		ferr = f(it.Key(), it.Value())
	}
	if errors.Is(ferr, ErrStop) {
		ferr = nil
	}
	return errors.Join(ferr, it.Close())
}

// Groups returns the groups that have anything on this disk, in order.
func (d *DB) Groups() ([]uint64, error) {
	it, err := d.db.NewIter(&pebble.IterOptions{LowerBound: []byte{spaceGroup}, UpperBound: []byte{spaceGroup + 1}})
	if err != nil {
		return nil, fmt.Errorf("scan the database: %w", err)
	}
	var out []uint64
	for ok := it.First(); ok; {
		group := binary.BigEndian.Uint64(it.Key()[1:])
		out = append(out, group)
		_, next := GroupRange(group)
		ok = it.SeekGE(next)
	}
	return out, it.Close()
}

// Flush starts flushing the memtables, so that the next Open has little WAL to replay. It blocks only if a Commit
// would. The channel is closed on completion, and never if the disk fails.
func (d *DB) Flush() (done <-chan struct{}, err error) {
	d.pacer.forcedAt.Store(new(time.Now()))
	done, err = d.db.AsyncFlush()
	if err != nil {
		return nil, fmt.Errorf("flush the database: %w", err)
	}
	return done, nil
}

// Close closes the database. All batches must have ended. Close waits for reads that are in
// progress, and later reads fail with ErrClosed.
func (d *DB) Close() error {
	d.readers.close()
	close(d.pacer.closed)
	err := d.db.Close()
	if d.mark != nil {
		err = errors.Join(err, d.mark.file.Close())
	}
	if err != nil {
		return fmt.Errorf("close the database: %w", err)
	}
	return nil
}

// unlockedFS skips pebble's lock, whose file pebble opens for writing even in read-only mode.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }
