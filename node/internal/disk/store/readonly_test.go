package store_test

import (
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/node/internal/disk/store"
)

func TestReadOnlyOpenNeedsNoWriteAccess(t *testing.T) {
	disk := vfs.NewMem()
	mounted := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLock || op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpRemove || op.Kind == errorfs.OpRename {
			return syscall.EROFS
		}
		return nil
	}))
	for _, o := range []store.Options{{FS: disk}, {FS: mounted, ReadOnly: true}} {
		db, err := store.Open("db", o)
		if err == nil {
			err = db.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
