package store_test

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

func TestSlowSyncIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		var log strings.Builder
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if slow.Load() && syncs(op) != nil {
				<-time.After(2 * time.Second)
			}
			return nil
		}))
		db, err := store.Open("db", store.Options{FS: disk, Log: slog.New(slog.NewTextHandler(&log, nil))})
		check(t, err)
		for i := range 4 {
			slow.Store(i > 0)
			b := db.NewBatch()
			b.Set([]byte("k"), nil)
			check(t, b.Commit(true))
		}
		slow.Store(false)
		check(t, db.Close())
		if got := log.String(); strings.Count(got, "slow disk") != 1 || !strings.Contains(got, "duration=2s") {
			t.Errorf("three slow syncs in 6 s are logged as %q", got)
		}
	})
}
