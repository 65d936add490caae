package node

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"tidal/node/internal/disk/store"
)

// After a fatal disk error, guarded returns that error whether the step hangs, fails or succeeds.
func TestGuardedStepReturnsFatalDiskError(t *testing.T) {
	fatal := &store.DiskError{Op: "sync", Path: "f", Offset: -1, Err: syscall.EIO}
	own := errors.New("its own")
	never := make(chan struct{})
	t.Cleanup(func() { close(never) })
	hangs := func() error { <-never; return nil }
	for i, c := range []struct {
		fatal  error
		f      func() error
		failed bool
		want   string // in the error; "": there is none
	}{
		{nil, func() error { return nil }, false, ""},
		{nil, func() error { return own }, false, own.Error()},
		{fatal, hangs, true, fatal.Error()},
		{fatal, func() error { return nil }, true, fatal.Error()},
		{fatal, func() error { return own }, true, fatal.Error()},
	} {
		n := &node{fatal: make(chan error, 1)}
		failed, err := n.guarded(func() error {
			if c.fatal != nil {
				n.reportFatal(c.fatal)
			}
			return c.f()
		})
		_, disk := errors.AsType[*DiskError](err)
		if failed != c.failed || disk != c.failed || (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%d: failed %t, %v", i, failed, err)
		}
	}
}
