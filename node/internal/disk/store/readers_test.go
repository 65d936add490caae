package store_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
)

func TestReadsAfterCloseReturnAnError(t *testing.T) {
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	if err = db.Close(); err != nil {
		t.Fatal(err)
	}
	lo, hi := store.GroupRange(1)
	if _, _, err = db.Get(lo); !errors.Is(err, store.ErrClosed) {
		t.Errorf("Get returned %v", err)
	}
	if _, err = db.View(lo, hi); !errors.Is(err, store.ErrClosed) {
		t.Errorf("View returned %v", err)
	}
	if _, err = db.DiskUsage(lo, hi); !errors.Is(err, store.ErrClosed) {
		t.Errorf("DiskUsage returned %v", err)
	}
	if err = db.Scan(lo, hi, nil); !errors.Is(err, store.ErrClosed) {
		t.Errorf("Scan returned %v", err)
	}
}

func TestCloseWaitsForAnOpenView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		view, err := db.View(store.GroupRange(1))
		if err != nil {
			t.Fatal(err)
		}
		closed := make(chan error, 1)
		go func() { closed <- db.Close() }()
		synctest.Wait()
		if len(closed) > 0 {
			t.Fatalf("Close did not wait for the view, and returned %v", <-closed)
		}
		if err = errors.Join(view.Close(), <-closed); err != nil {
			t.Fatal(err)
		}
	})
}
