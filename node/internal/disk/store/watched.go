package store

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrDamaged is wrapped by errors about corrupt or missing data on disk.
var ErrDamaged = errors.New("the data is damaged")

// DiskError is a disk failure with its location.
type DiskError struct {
	Op     string // write, sync, read or check
	Path   string // of the file; "": unknown
	Offset int64  // in the file; negative if unknown or included in Err
	Err    error
}

// Error returns the operation, the location and the cause.
func (e *DiskError) Error() string {
	at := ""
	if e.Path != "" {
		at = " " + e.Path
	}
	if e.Offset >= 0 {
		at += fmt.Sprintf(" at byte %d", e.Offset)
	}
	return e.Op + at + ": " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *DiskError) Unwrap() error { return e.Err }

// openRetryPause is the delay after a failure to open a file.
const openRetryPause = 100 * time.Millisecond

// slowSync is the duration from which a sync is logged. It is the time after which peers count the node as stalled.
const slowSync = time.Second

// watchedFS is a file system that detects I/O errors.
//
// A failed read, sync or WAL write is fatal at once, because a later success does not prove that no data was lost.
// Other failed writes return a *DiskError to the caller.
//
// Other operations, such as checking free space or creating a file, lose no data and may fail temporarily, for example
// at the open file limit. Pebble retries most of them. Where it would exit instead, watchedFS retries.
type watchedFS struct {
	vfs.FS

	log      *slog.Logger
	report   func(*DiskError)
	opening  func(string, int64)       // Options.Opening
	synced   func(time.Duration)       // Options.Synced
	hasFatal bool                      // Options.Fatal is set and ends the process
	opened   atomic.Bool               // Open has finished, so failures to create a WAL must be retried
	manifest atomic.Pointer[extent]    // synced length of the manifest
	warned   atomic.Pointer[time.Time] // last warning about a slow sync
	mu       struct {
		sync.Mutex
		read extent // position of the last sequential read

		syncedMarker, newMarker string // manifests named by the last synced and the last created marker file
	}
}

// extent is an offset in a named file.
type extent struct {
	name  string
	bytes int64
}

// fail reports a fatal error. If Options.Fatal is set it never returns, because pebble would retry, or panic in one of
// its own goroutines.
func (w *watchedFS) fail(e *DiskError) {
	w.report(e)
	if w.hasFatal {
		select {}
	}
}

// open opens or creates a file. Pebble exits if it cannot create a new WAL or manifest, so that is retried until it succeeds;
// commits wait meanwhile, bounded by the node's watchdog. Other failures are only delayed, because pebble retries them
// without a pause.
func (w *watchedFS) open(name string, open func() (vfs.File, error)) (vfs.File, error) {
	f, err := open()
	if err == nil || errors.Is(err, os.ErrNotExist) || !w.opened.Load() {
		return f, err
	}
	time.Sleep(openRetryPause)
	if !isLog(name) && !strings.Contains(w.PathBase(name), manifestPrefix) { // a marker has its manifest's name
		return nil, err
	}
	w.log.Error("the database cannot begin a new log: it tries again", "file", name, "error", err)
	for f, err = open(); err != nil; f, err = open() {
		time.Sleep(openRetryPause)
	}
	w.log.Info("the database has begun a new log", "file", name)
	return f, nil
}

// isLog reports whether name is a WAL file.
func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

// lastRead returns the position of the last sequential read.
func (w *watchedFS) lastRead() extent {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.read
}

func (w *watchedFS) recordRead(e extent) {
	if w.opening != nil && !w.opened.Load() {
		w.opening(w.PathBase(e.name), e.bytes)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.read = e
}

// syncedManifest returns the manifest's synced length, or nil unless a synced marker names that manifest.
func (w *watchedFS) syncedManifest() *extent {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e := w.manifest.Load(); e != nil && e.name == w.mu.syncedMarker {
		return e
	}
	return nil
}

// Create implements vfs.FS.
func (w *watchedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.open(name, func() (vfs.File, error) { return w.FS.Create(name, c) })
	if mark, is := strings.CutPrefix(w.PathBase(name), "marker.manifest."); is && err == nil {
		_, of, _ := strings.Cut(mark, ".")
		w.mu.Lock()
		w.mu.newMarker = of
		w.mu.Unlock()
	}
	return w.watch(name, f, err)
}

// Open implements vfs.FS.
func (w *watchedFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.open(name, func() (vfs.File, error) { return w.FS.Open(name, o...) })
	return w.watch(name, f, err)
}

// OpenReadWrite implements vfs.FS.
func (w *watchedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.FS.OpenReadWrite(name, c, o...)
	return w.watch(name, f, err)
}

// OpenDir implements vfs.FS.
func (w *watchedFS) OpenDir(name string) (vfs.File, error) {
	f, err := w.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &watchedDir{watchedFile{File: f, fs: w, name: name}}, nil
}

// ReuseForWrite implements vfs.FS.
func (w *watchedFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.open(to, func() (vfs.File, error) { return w.reuse(from, to, c) })
	return w.watch(to, f, err)
}

// reuse recycles an obsolete file. It is safe to retry after an attempt that already renamed the file.
func (w *watchedFS) reuse(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.FS.ReuseForWrite(from, to, c)
	if errors.Is(err, os.ErrNotExist) {
		f, err = w.FS.Create(to, c)
	}
	return f, err
}

// Unwrap implements vfs.FS.
func (w *watchedFS) Unwrap() vfs.FS { return w.FS }

func (w *watchedFS) watch(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: f, fs: w, name: name}, nil
}

// watchedFile is a file of a watchedFS. It tracks the offset of sequential reads and writes.
type watchedFile struct {
	vfs.File

	fs   *watchedFS
	name string
	at   atomic.Int64
}

// watchedDir is a folder of a watchedFS.
type watchedDir struct{ watchedFile }

// Sync implements vfs.File. It makes a previously created manifest marker durable.
func (d *watchedDir) Sync() error {
	d.fs.mu.Lock()
	marks := d.fs.mu.newMarker
	d.fs.mu.Unlock()
	err := d.watchedFile.Sync()
	if err == nil {
		d.fs.mu.Lock()
		d.fs.mu.syncedMarker = marks
		d.fs.mu.Unlock()
	}
	return err
}

// Read implements vfs.File.
func (f *watchedFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	at := f.at.Add(int64(n))
	f.fs.recordRead(extent{f.name, at})
	return n, f.afterRead(at, err)
}

// ReadAt implements vfs.File.
func (f *watchedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	return n, f.afterRead(off+int64(n), err)
}

func (f *watchedFile) afterRead(at int64, err error) error {
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		f.fs.report(&DiskError{Op: "read", Path: f.name, Offset: at, Err: err})
	}
	return err
}

// Write implements vfs.File.
func (f *watchedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.afterWrite(f.at.Add(int64(n)), err)
}

// WriteAt implements vfs.File.
func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	return n, f.afterWrite(off+int64(n), err)
}

func (f *watchedFile) afterWrite(at int64, err error) error {
	if err == nil {
		return nil
	}
	diskErr := &DiskError{Op: "write", Path: f.name, Offset: at, Err: err}
	if isLog(f.name) {
		f.fs.fail(diskErr)
	}
	return diskErr
}

// Sync implements vfs.File.
func (f *watchedFile) Sync() error { return f.afterSync(time.Now(), f.File.Sync()) }

// SyncData implements vfs.File.
func (f *watchedFile) SyncData() error { return f.afterSync(time.Now(), f.File.SyncData()) }

// SyncTo implements vfs.File.
func (f *watchedFile) SyncTo(length int64) (whole bool, err error) {
	begun := time.Now()
	whole, err = f.File.SyncTo(length)
	return whole, f.afterSync(begun, err)
}

func (f *watchedFile) afterSync(begun time.Time, err error) error {
	took := time.Since(begun)
	if f.fs.synced != nil && isLog(f.name) {
		f.fs.synced(took)
	}
	if took >= slowSync && !within(f.fs.warned.Load(), warnInterval) {
		f.fs.warned.Store(new(time.Now()))
		f.fs.log.Warn("slow disk", "operation", "sync", "file", f.name, "duration", took)
	}
	if err != nil {
		f.fs.fail(&DiskError{Op: "sync", Path: f.name, Offset: f.at.Load(), Err: err})
	} else if name := f.fs.PathBase(f.name); strings.HasPrefix(name, manifestPrefix) {
		f.fs.manifest.Store(&extent{name, f.at.Load()})
	}
	return err
}
