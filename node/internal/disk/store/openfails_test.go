package store_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

// failsAt opens the database with a fault in disk operation number at. It returns that operation, or nil if Open needs
// fewer, and the first error from Fatal or Open.
func failsAt(t *testing.T, fs vfs.FS, at int64) (failed *errorfs.Op, known error) {
	t.Helper()
	var n atomic.Int64
	var op atomic.Pointer[errorfs.Op]
	told, returned := make(chan error, 8), make(chan error, 1)
	go func() { // may never end: see fatal_test.go
		_, err := store.Open("db", store.Options{
			Fatal: func(err error) { told <- err },
			FS: errorfs.Wrap(fs, errorfs.InjectorFunc(func(o errorfs.Op) error {
				if o.Kind == errorfs.OpFileClose || n.Add(1)-1 != at {
					return nil
				}
				op.Store(&o)
				return syscall.EIO
			})),
		})
		n.Add(1 << 40) // stop injecting after Open
		returned <- err
	}()
	late := time.After(20 * time.Second)
	select {
	case known = <-told:
		return op.Load(), known
	case known = <-returned:
	case <-late:
		t.Fatalf("operation %d, %+v, failed: the database hangs, and Fatal was not called", at, op.Load())
	}
	failed = op.Load()
	if failed == nil || failsAs(failed) == "" {
		return failed, known
	}
	select {
	case known = <-told:
	case <-late:
		t.Fatalf("operation %d, %+v, failed without an error", at, failed)
	}
	return failed, known
}

// failsAs returns the name under which a failed operation must be reported, or "" if it need not be.
func failsAs(op *errorfs.Op) string {
	switch op.Kind {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
		return "sync"
	case errorfs.OpFileRead, errorfs.OpFileReadAt:
		return "read"
	default:
		return ""
	}
}

// This test fails each disk operation of Open in turn, for a new database and for one with a WAL. The
// error must not claim corruption, and must name a failed sync or read with its file.
func TestOpenNamesFailedDiskOperation(t *testing.T) {
	for _, state := range []string{"new", "log"} {
		count := map[string]int{}
		for at := int64(0); ; at++ {
			fs := vfs.NewMem()
			if state == "log" {
				db := open(t, fs)
				set(t, db, "k", strings.Repeat("v", 1000))
				check(t, db.Close())
			}
			op, known := failsAt(t, fs, at)
			if op == nil {
				break
			}
			what := fmt.Sprintf("%s: operation %d (kind %d) on %s failed: %v", state, at, op.Kind, op.Path, known)
			if errors.Is(known, store.ErrDamaged) {
				t.Errorf("%s: that is no damage", what)
			}
			want := failsAs(op)
			count[want]++
			if trouble, ok := errors.AsType[*store.DiskError](known); want != "" && (!ok || trouble.Op != want || trouble.Path != op.Path) {
				t.Errorf("%s: want a %s that failed, and its file", what, want)
			}
		}
		if count["sync"] < 4 || (state == "log" && count["read"] < 5) {
			t.Errorf("%s: %v failed: the test sees too little", state, count)
		}
	}
}
