package store_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
)

// pairsOf returns the pairs of a view as text, and closes it.
func pairsOf(v *store.View, err error) string {
	if err != nil {
		return err.Error()
	}
	text := ""
	for ok := v.Seek(nil); ok; ok = v.Next() {
		text += string(v.Key()) + "=" + string(v.Value()) + " "
	}
	if err = errors.Join(v.Err(), v.Close()); err != nil {
		return err.Error()
	}
	return text
}

func databaseWith(t *testing.T, keys ...string) *store.DB {
	t.Helper()
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	b := db.NewBatch()
	for _, key := range keys {
		b.Set([]byte(key), []byte("old"))
	}
	if err = b.Commit(false); err != nil {
		t.Fatal(err)
	}
	return db
}

func TestBatchReadsItsChangesOverTheDatabase(t *testing.T) {
	db := databaseWith(t, "a", "b", "c", "e")
	b := db.NewBatch()
	b.Set([]byte("a"), []byte("new"))
	b.Delete([]byte("b"))
	if v, found, err := b.Get([]byte("a")); string(v) != "new" || !found || err != nil {
		t.Errorf("a key that was set before the first read: %q, %t, %v", v, found, err)
	}
	b.Set([]byte("d"), []byte("new"))
	b.DeleteRange([]byte("e"), []byte("f"))
	const want = "a=new c=old d=new "
	if got := pairsOf(b.View([]byte("a"), []byte("z"))); got != want {
		t.Errorf("the batch shows %s, want %s", got, want)
	}
	if got := pairsOf(db.View([]byte("a"), []byte("z"))); got != "a=old b=old c=old e=old " {
		t.Errorf("before the commit, the database shows %s", got)
	}
	if err := b.Commit(false); err != nil {
		t.Fatal(err)
	}
	if got := pairsOf(db.View([]byte("a"), []byte("z"))); got != want {
		t.Errorf("the database shows %s, want %s", got, want)
	}
}

func TestViewOfViewShowsTheSameMoment(t *testing.T) {
	db := databaseWith(t, "a", "aa", "c")
	first, err := db.View([]byte("a"), []byte("b"))
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	b := db.NewBatch()
	b.Delete([]byte("a"))
	b.Set([]byte("c"), []byte("new"))
	if err = b.Commit(false); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{"a": true, "a\x00": false, "aa": true} {
		if _, found, err := first.Get([]byte(key)); found != want || err != nil {
			t.Errorf("key %q: found %t, %v", key, found, err)
		}
	}
	if got := pairsOf(first.View([]byte("b"), []byte("z"))); got != "c=old " {
		t.Errorf("the second view shows %s", got)
	}
}
