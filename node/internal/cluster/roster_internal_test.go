package cluster

import (
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// TestNewestAddressWins: a late hello from an old incarnation does not replace a newer address.
func TestNewestAddressWins(t *testing.T) {
	w := newMetaFixture(t)
	w.lease("b", 7)
	c := idleCluster(w.state.View())
	m, _ := w.state.View().Member("b")
	for _, step := range []struct {
		name    string
		disk    byte
		start   uint64
		address string
		added   bool
		want    string
	}{
		{"a run before that of the lease", 2, 6, "http://b6", true, "http://b"},
		{"a hello without an address", 2, 9, "", false, "http://b"},
		{"that of the lease", 2, 7, "http://b7", true, "http://b7"},
		{"a later one", 2, 8, "http://b8", true, "http://b8"},
		{"again", 2, 8, "http://b8", false, "http://b8"},
		{"an earlier one, late", 2, 7, "http://b7", false, "http://b8"},
		{"another disk, which the lease is not of", 9, 1, "http://b1", true, "http://b"},
	} {
		added := c.Roster.addresses.Announce(&wire.Hello{Disk: api.DiskID{step.disk}, Incarnation: inc("b", step.start), Address: step.address})
		if got := c.Roster.addressOf(&m); added != step.added || got != step.want {
			t.Errorf("%s: changed %t, b is dialled at %s, want %t and %s", step.name, added, got, step.added, step.want)
		}
	}
	c.Roster.addresses.Report("c", "http://c2", []wire.Member{{Node: "b", Address: "http://b3"}, {Node: "c", Address: "http://c"}})
	if got := c.Roster.Addresses("b"); !slices.Equal(got, []string{"http://b", "http://b3"}) {
		t.Errorf("b may be at %v", got)
	}
	if got := c.Roster.Addresses("c"); !slices.Equal(got, []string{"http://c", "http://c2"}) {
		t.Errorf("c may be at %v", got)
	}
}
