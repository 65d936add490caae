package store_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// A large sstable takes few writes, and is complete after a crash.
func TestLargeTableIsBuffered(t *testing.T) {
	const rows = 500
	var writes atomic.Int64
	mem := vfs.NewCrashableMem()
	db := open(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") {
			writes.Add(1)
		}
		return nil
	})))
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 6000)
	for i := range rows {
		_, _ = random.Read(value)
		set(t, db, fmt.Sprintf("c%04d", i), string(value))
	}
	timeFlush(t, db)
	if n := writes.Load(); n > rows/4 {
		t.Errorf("%d rows took %d writes", rows, n)
	}
	after := open(t, mem.CrashClone(vfs.CrashCloneCfg{}))
	if n := len(content(t, after)); n != rows {
		t.Errorf("%d of %d rows survived the crash", n, rows)
	}
	check(t, after.Close())
	check(t, db.Close())
}
