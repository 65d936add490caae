package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

// stagedRowBytes is no multiple of a disk block, so each write leaves a part of a row pending.
const stagedRowBytes = 6001

func randomValues(rows int) []byte {
	values := make([]byte, rows*stagedRowBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(values)
	return values
}

// stageRows writes a file with rows that do not compress.
func stageRows(db *store.DB, path string, rows int) error {
	f, err := db.CreateFile(path)
	if err != nil {
		return err
	}
	values := randomValues(rows)
	for i := 0; i < rows && err == nil; i++ {
		err = f.Set(fmt.Appendf(nil, "c%05d", i), values[i*stagedRowBytes:][:stagedRowBytes])
	}
	return errors.Join(err, f.Close())
}

func ingestStagedRows(t *testing.T, db *store.DB, path string) {
	t.Helper()
	check(t, db.Ingest([]byte("c"), []byte("d"), []string{path}))
}

func expectStagedRows(t *testing.T, db *store.DB, rows int) {
	t.Helper()
	var values []byte
	check(t, db.Scan([]byte("c"), []byte("d"), func(_, value []byte) error {
		values = append(values, value...)
		return nil
	}))
	if !bytes.Equal(values, randomValues(rows)) {
		t.Errorf("the database has %d bytes of values, which differ from the %d staged rows", len(values), rows)
	}
}

func TestStagedFileIsCompleteAfterACrash(t *testing.T) {
	for _, rows := range []int{1, 44, 500} {
		disk := vfs.NewCrashableMem()
		db := open(t, disk)
		check(t, stageRows(db, "staged.sst", rows))
		ingestStagedRows(t, db, "staged.sst")
		afterCrash := open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
		expectStagedRows(t, afterCrash, rows)
		check(t, afterCrash.Close())
		check(t, db.Close())
	}
}

// The file has 9 MB. A fast disk gets writes of 256 KiB, and a slow one writes of 4 MiB. Each
// write is followed by a sync. The last one is a full sync, which is not counted here.
func TestStagedFileIsWrittenAndSyncedInSteps(t *testing.T) {
	for _, test := range []struct {
		writeTime     time.Duration
		writes, syncs int64
	}{
		{writeTime: 0, writes: 35, syncs: 34},
		{writeTime: time.Second, writes: 4, syncs: 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var writes, syncs atomic.Int64
			db := open(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				switch {
				case op.Path != "staged.sst":
				case op.Kind == errorfs.OpFileWrite:
					writes.Add(1)
					<-time.After(test.writeTime)
				case op.Kind == errorfs.OpFileSyncData:
					syncs.Add(1)
				}
				return nil
			})))
			check(t, stageRows(db, "staged.sst", 1500))
			if writes.Load() != test.writes || syncs.Load() != test.syncs {
				t.Errorf("got %d writes and %d syncs, want %+v", writes.Load(), syncs.Load(), test)
			}
			check(t, db.Close())
		})
	}
}

// The file takes three writes, of which the last is made by Close.
func TestStagedFileReportsEachFailedWrite(t *testing.T) {
	for failingWrite := int64(1); failingWrite <= 3; failingWrite++ {
		synctest.Test(t, func(t *testing.T) {
			var writes atomic.Int64
			db := open(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				isStagedWrite := op.Path == "staged.sst" && op.Kind == errorfs.OpFileWrite
				if isStagedWrite && writes.Add(1) == failingWrite {
					return syscall.ENOSPC
				}
				return nil
			})))
			if err := stageRows(db, "staged.sst", 100); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("write %d failed, and the result is %v", failingWrite, err)
			}
			check(t, db.Close())
		})
	}
}
