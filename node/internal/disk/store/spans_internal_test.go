package store

import (
	"encoding/binary"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestBulkLogHasItsOwnFiles(t *testing.T) {
	d, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	// flush writes an entry, a row and an answer of each group, and returns the files that they make.
	flush := func(groups uint64, entryBytes int) uint64 {
		before, b := d.db.Metrics().Levels[0].TablesFlushed, d.NewBatch()
		for g := range groups {
			b.Set(EntryKey(g, 1), make([]byte, entryBytes))
			b.Set(GroupKey(g, SubState), nil)
			b.Set(GroupKey(g, SubState+1), nil)
		}
		if b.Commit(false) != nil || d.db.Flush() != nil {
			t.Fatal("the database takes no writes")
		}
		return d.db.Metrics().Levels[0].TablesFlushed - before
	}
	if n := flush(2, 100); n != 1 {
		t.Errorf("small entries make %d files, want 1", n)
	}
	if n := flush(2, bulkValue); n != 6 {
		t.Errorf("large entries of two groups make %d files, want 6", n)
	}
	if n := flush(2*bulkGroups, bulkValue); n != 3*bulkGroups {
		t.Errorf("large entries of many groups make %d files, want %d", n, 3*bulkGroups)
	}
	for range bulkFlushes {
		flush(2, 100)
	}
	if n := flush(2, 100); n != 1 {
		t.Errorf("after the load, small entries make %d files, want 1", n)
	}
}

// loadValues commits so many values of 4 KiB with ascending keys, and a key on each side of them. Then it flushes.
func loadValues(t *testing.T, d *DB, first, values int) {
	t.Helper()
	for n := first; n < first+values; n++ {
		b := d.NewBatch()
		b.Set(GroupKey(1, SubValue-1), nil)
		b.Set(binary.BigEndian.AppendUint64(GroupKey(1, SubValue), uint64(n)), make([]byte, 4<<10))
		b.Set(GroupKey(1, SubValue+1), nil)
		if err := b.Commit(false); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.db.Flush(); err != nil {
		t.Fatal(err)
	}
}

func TestManySmallValuesHaveTheirOwnFiles(t *testing.T) {
	d, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	flush := func(bytes int) uint64 {
		before := d.db.Metrics().Levels[0].TablesFlushed
		loadValues(t, d, 0, bytes/(4<<10))
		return d.db.Metrics().Levels[0].TablesFlushed - before
	}
	for i := range 6 {
		if n := flush(bulkVolume / 5); n != 1 {
			t.Errorf("flush %d of few values makes %d files, want 1", i, n)
		}
	}
	if n := flush(bulkVolume); n != 3 {
		t.Errorf("many values make %d files, want 3", n)
	}
}

func TestFilesOfAscendingKeysLeaveLevel0(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, err := Open("db", Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		for n := range uint64(2 * maxLevel0Files) {
			b := d.NewBatch()
			b.Set(binary.BigEndian.AppendUint64(GroupKey(1, SubValue), n), nil)
			if b.Commit(false) != nil || d.db.Flush() != nil {
				t.Fatal("the database takes no writes")
			}
		}
		synctest.Wait()
		if d.db.Metrics().Levels[0].TablesCount > maxLevel0Files {
			t.Errorf("level 0 has %d files", d.db.Metrics().Levels[0].TablesCount)
		}
	})
}
