package store_test

import (
	"crypto/rand"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
)

func TestStateBytesCountEachWriteOnceBeforeAndAfterItsFlush(t *testing.T) {
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	const size = 100 << 10
	expect := func(when string, unflushed int64) {
		t.Helper()
		got, failed := db.StateBytes(2)
		if failed != nil || got/size != 1 || db.Unflushed()/size != unflushed {
			t.Errorf("%s the flush: %d bytes, %d unflushed, %v", when, got, db.Unflushed(), failed)
		}
	}
	value := make([]byte, size)
	rand.Read(value)
	b := db.NewBatch()
	b.Set(append(store.GroupKey(2, store.SubPast), 'k'), value)
	if err = b.Commit(false); err != nil {
		t.Fatal(err)
	}
	expect("before", 1)
	done, err := db.Flush()
	if err != nil {
		t.Fatal(err)
	}
	<-done
	expect("after", 0)
}
