package store_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
)

// heldFlushFS holds the first flush at its first file.
type heldFlushFS struct {
	vfs.FS

	once         sync.Once
	held, resume chan struct{}
}

func (h *heldFlushFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasPrefix(name, "db/") && strings.HasSuffix(name, ".sst") {
		h.once.Do(func() {
			close(h.held)
			<-h.resume
		})
	}
	return h.FS.Create(name, c)
}

// TestIngestDuringFlushIsNoFault installs a snapshot of group 3 while rows of groups 2 and 4 are being flushed. Pebble
// cancels the flush, reports a background error, and flushes again. Release 0.1.0 exits at that report.
func TestIngestDuringFlushIsNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		disk, log := &heldFlushFS{FS: vfs.NewMem(), held: make(chan struct{}), resume: make(chan struct{})}, &bytes.Buffer{}
		db, err := store.Open("db", store.Options{FS: disk, Log: slog.New(slog.NewTextHandler(log, nil)), Fatal: func(err error) { t.Error("fatal:", err) }})
		must(err)
		key := func(group uint64, i int) []byte { return fmt.Appendf(store.GroupKey(group, store.SubState), "%03d", i) }
		b, value := db.NewBatch(), make([]byte, 256<<10)
		for i := range 40 { // several sstables, between which pebble checks for a cancellation
			rand.Read(value)
			b.Set(key(2, i), value)
			b.Set(key(4, i), value)
		}
		must(b.Commit(true))
		<-disk.held

		must(db.MakeFolder("staging"))
		f, err := db.CreateFile("staging/1.sst")
		must(err)
		must(f.Set(key(3, 0), value))
		must(f.Close())
		lo, hi := store.GroupRange(3)
		must(db.Ingest(lo, hi, []string{f.Path()}))
		close(disk.resume)
		synctest.Wait()

		for _, k := range [][]byte{key(2, 39), key(3, 0), key(4, 39)} {
			if got, _, getErr := db.Get(k); getErr != nil || !bytes.Equal(got, value) {
				t.Errorf("key %x has %d bytes: %v", k, len(got), getErr)
			}
		}
		must(db.Close())
		if strings.Contains(log.String(), "level=WARN") {
			t.Errorf("the operator is warned:\n%s", log)
		}
	})
}
