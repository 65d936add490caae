package store_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

// faultyDB is a database with a switchable fault in one kind of file operation.
type faultyDB struct {
	db   *store.DB
	ails atomic.Bool
	hits atomic.Int64 // operations that failed
	told chan error
}

func newFaultyDB(t *testing.T, kind errorfs.OpKind, file string) *faultyDB {
	t.Helper()
	a := &faultyDB{told: make(chan error, 8)}
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != kind || !strings.Contains(filepath.Base(op.Path), file) || !a.ails.Load() {
			return nil
		}
		a.hits.Add(1)
		return syscall.EIO
	}))
	var err error
	a.db, err = store.Open("db", store.Options{FS: disk, Fatal: func(err error) { a.told <- err }})
	check(t, err)
	return a
}

// write commits and flushes batches until enough returns true. It may block forever: see fatal_test.go.
func (a *faultyDB) write(enough func(written int) bool) error {
	for i := 0; !enough(i); i++ {
		b := a.db.NewBatch()
		b.Set(fmt.Append(nil, i%10), make([]byte, 100))
		if err := b.Commit(true); err != nil {
			return err
		}
		flushed, err := a.db.Flush()
		if err != nil {
			return err
		}
		select {
		case <-flushed:
		case <-time.After(10 * time.Millisecond): // the flush may be failing
		}
	}
	return nil
}

// Temporary failures that lose no data, such as a failed check of free space, are not
// fatal.
func TestHarmlessBackgroundErrorIsNotFatal(t *testing.T) {
	for name, c := range map[string]struct {
		kind errorfs.OpKind
		file string
		log  int // batches before the failure; later WALs are recycled
	}{
		"free space": {errorfs.OpGetDiskUsage, "db", 20},
		"deletion":   {errorfs.OpRemove, ".sst", 20},
		"new table":  {errorfs.OpCreate, ".sst", 20},
		"new log":    {errorfs.OpCreate, ".log", 0},
		"reused log": {errorfs.OpReuseForWrite, ".log", 20},
	} {
		t.Run(name, func(t *testing.T) {
			a := newFaultyDB(t, c.kind, c.file)
			check(t, a.write(func(written int) bool { return written >= c.log }))
			a.ails.Store(true)
			wrote := make(chan error, 1)
			go func() {
				wrote <- a.write(func(written int) bool { return !a.ails.Load() && written > 20 })
			}()
			for late := time.After(20 * time.Second); a.hits.Load() < 3; {
				select {
				case err := <-a.told:
					t.Fatalf("Fatal got %v", err)
				case err := <-wrote:
					t.Fatalf("writing ended with %v", err)
				case <-late:
					t.Fatalf("%d operations failed: the test sees too little", a.hits.Load())
				case <-time.After(time.Millisecond):
				}
			}
			a.ails.Store(false)
			select {
			case err := <-wrote:
				check(t, err)
			case err := <-a.told:
				t.Fatalf("Fatal got %v", err)
			case <-time.After(20 * time.Second):
				t.Fatal("the database does not go on")
			}
			check(t, a.db.Close())
			select {
			case err := <-a.told:
				t.Errorf("Fatal got %v", err)
			default:
			}
		})
	}
}

// This test fails writes and syncs of each kind of file. Fatal must get the operation and the file, without
// a panic.
func TestFailedBackgroundWriteIsFatal(t *testing.T) {
	for _, c := range []struct {
		op   string
		kind errorfs.OpKind
		file string
	}{
		{"write", errorfs.OpFileWrite, ".sst"},
		{"write", errorfs.OpFileWrite, ".log"},
		{"write", errorfs.OpFileWrite, "MANIFEST"},
		{"sync", errorfs.OpFileSyncData, ".sst"},
		{"sync", errorfs.OpFileSyncData, ".log"},
		{"sync", errorfs.OpFileSync, "MANIFEST"},
		{"sync", errorfs.OpFileSync, "db"},
	} {
		t.Run(c.op+" "+c.file, func(t *testing.T) {
			a := newFaultyDB(t, c.kind, c.file)
			a.ails.Store(true)
			var over atomic.Bool
			t.Cleanup(func() { over.Store(true) })
			go func() { _ = a.write(func(int) bool { return over.Load() }) }() // may never end
			select {
			case err := <-a.told:
				if trouble, ok := errors.AsType[*store.DiskError](err); !ok || trouble.Op != c.op || !strings.Contains(trouble.Path, c.file) {
					t.Errorf("Fatal got %v", err)
				}
			case <-time.After(20 * time.Second):
				t.Fatalf("%d operations failed, and Fatal was not called", a.hits.Load())
			}
		})
	}
}
