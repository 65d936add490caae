package addressbook_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/cluster/addressbook"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// An announced address survives a restart only while the metadata lacks it.
func TestAddressIsStoredOnlyWhileMetadataLacksIt(t *testing.T) {
	db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	book := addressbook.New()
	book.Announce(&wire.Hello{Incarnation: api.Incarnation{Node: "b", Start: 2}, Address: "http://new"})
	book.Announce(&wire.Hello{Incarnation: api.Incarnation{Node: "b", Start: 1}, Address: "http://late"})
	for _, step := range []struct{ recorded, want string }{{"http://old", "http://new"}, {"http://new", ""}} {
		view := &meta.View{Members: []wire.Member{{Node: "b", Address: step.recorded}}}
		restarted := addressbook.New()
		if err := errors.Join(book.Store(db, view), restarted.Load(db)); err != nil {
			t.Fatal(err)
		}
		if got := restarted.Fallbacks("b")[0]; got != step.want {
			t.Errorf("the metadata has %s: stored %q, want %q", step.recorded, got, step.want)
		}
	}
}
