package directory

import (
	"fmt"
	"reflect"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
)

func inc(node string, start uint64) api.Incarnation { return api.Incarnation{Node: node, Start: start} }

func TestDirectoryKeepsOwnerOfLatestTerm(t *testing.T) {
	d := New()
	owned := func(table api.TableID, term, frontier uint64) wire.Owned {
		return wire.Owned{Table: table, Term: term, Frontier: frontier}
	}
	is := func(what string, table api.TableID, by api.Incarnation, term uint64) {
		t.Helper()
		if c := d.Announcement(table); c.By != by || c.Term != term {
			t.Errorf("%s: table %d is owned by %v in term %d, want %v in %d", what, table, c.By, c.Term, by, term)
		}
	}
	heard := func(from api.Incarnation, hb wire.Heartbeat, want bool) {
		t.Helper()
		if got := d.Heartbeat(from, &hb); got != want {
			t.Errorf("%+v of %v changed something: %t, want %t", hb, from, got, want)
		}
	}
	b1, b2, c1 := inc("b", 1), inc("b", 2), inc("c", 1)
	heard(b1, wire.Heartbeat{Full: true, Owned: []wire.Owned{owned(2, 5, 40), owned(3, 5, 41)}}, true)
	is("the first announcement", 2, b1, 5)
	if c := d.Announcement(2); c.Frontier != (ready.Frontier{Term: 5, Index: 40}) {
		t.Errorf("its frontier is %+v", c.Frontier)
	}
	heard(b1, wire.Heartbeat{}, false)
	heard(b1, wire.Heartbeat{Owned: []wire.Owned{owned(2, 5, 99)}}, false)
	if c := d.Announcement(2); c.Frontier.Index != 99 {
		t.Errorf("after a later heartbeat its frontier is %+v", c.Frontier)
	}
	heard(c1, wire.Heartbeat{Owned: []wire.Owned{owned(2, 4, 50)}}, false)
	is("a lower term", 2, b1, 5)
	heard(c1, wire.Heartbeat{Owned: []wire.Owned{owned(2, 6, 50)}}, true)
	is("a higher term", 2, c1, 6)
	heard(b1, wire.Heartbeat{Gone: []api.TableID{2}}, false)
	is("the word of one who owns it no longer", 2, c1, 6)
	heard(b1, wire.Heartbeat{Full: true}, true)
	is("all of b's are gone", 3, api.Incarnation{}, 0)
	is("and c's is not", 2, c1, 6)
	heard(b1, wire.Heartbeat{Owned: []wire.Owned{owned(3, 7, 1)}}, true)
	if !d.DropOlder("b", b2) {
		t.Error("a new incarnation did not end the older one's announcements")
	}
	is("after a new incarnation", 3, api.Incarnation{}, 0)
	heard(b2, wire.Heartbeat{Owned: []wire.Owned{owned(3, 8, 1)}}, true)
	if d.DropOlder("b", b2) || d.DropOlder("z", inc("z", 1)) {
		t.Error("nothing died, and something changed")
	}
	is("its own", 3, b2, 8)
	heard(b1, wire.Heartbeat{Full: true, Owned: []wire.Owned{owned(9, 7, 1)}}, false) // late
	is("of a former life", 9, api.Incarnation{}, 0)
	heard(c1, wire.Heartbeat{Gone: []api.TableID{2, 99}}, true)
	is("given up", 2, api.Incarnation{}, 0)
}

func TestBeatsAreDeltasForEachPeer(t *testing.T) {
	d := New()
	state := func(term uint64, owns bool) rafthost.State {
		return rafthost.State{Replica: 9, Term: term, Leads: owns, Owns: owns}
	}
	beat := func(peer string, full bool) wire.Heartbeat {
		hb := wire.Heartbeat{Full: full}
		d.FillHeartbeat(peer, &hb, func(id api.TableID) uint64 { return uint64(id) * 100 })
		return hb
	}
	is := func(what string, hb wire.Heartbeat, owned map[api.TableID]uint64, gone ...api.TableID) {
		t.Helper()
		got := map[api.TableID]uint64{}
		for _, o := range hb.Owned {
			got[o.Table] = o.Term
			if o.Frontier != uint64(o.Table)*100 || o.Replica != 9 {
				t.Errorf("%s: %+v", what, o)
			}
		}
		if owned == nil {
			owned = map[api.TableID]uint64{}
		}
		if !reflect.DeepEqual(got, owned) || fmt.Sprint(hb.Gone) != fmt.Sprint(gone) {
			t.Errorf("%s: owned %v, gone %v, want %v and %v", what, got, hb.Gone, owned, gone)
		}
	}
	if d.SetOwned(2, state(1, false)) {
		t.Error("a follower's state counts as a change of ownership")
	}
	if !d.SetOwned(2, state(3, true)) || !d.SetOwned(4, state(3, true)) || d.SetOwned(4, state(3, true)) {
		t.Error("a change of ownership and a repetition give the same result")
	}
	is("b connects", beat("b", true), map[api.TableID]uint64{2: 3, 4: 3})
	is("nothing is new", beat("b", false), nil)
	d.SetOwned(6, state(1, true))
	is("one is new", beat("b", false), map[api.TableID]uint64{6: 1})
	is("c connects later", beat("c", true), map[api.TableID]uint64{2: 3, 4: 3, 6: 1})
	d.SetOwned(2, state(4, false))
	d.SetOwned(4, state(5, true))
	is("lost, and won again in a later term", beat("b", false), map[api.TableID]uint64{4: 5}, 2)
	is("the same for the other peer", beat("c", false), map[api.TableID]uint64{4: 5}, 2)
	is("once", beat("c", false), nil)
	d.SetOwned(6, state(2, false))
	is("b connects again", beat("b", true), map[api.TableID]uint64{4: 5})
	is("and needs no more", beat("b", false), nil)
	if got := d.Owned(); len(got) != 1 || got[0] != 4 {
		t.Errorf("owned %v", got)
	}
}

// A new disk's start counter begins at 1, and late heartbeats from the old
// disk are ignored.
func TestNewDiskRestartsStartCounter(t *testing.T) {
	d := New()
	hb := func(term uint64) *wire.Heartbeat {
		return &wire.Heartbeat{Owned: []wire.Owned{{Table: 2, Term: term, Frontier: 9}}}
	}
	d.SetDisk("b", api.DiskID{2})
	d.DropOlder("b", inc("b", 5))
	d.Heartbeat(inc("b", 5), hb(3))
	d.SetDisk("b", api.DiskID{9})
	d.DropOlder("b", inc("b", 1))
	if d.Announcement(2) != (Announcement{}) {
		t.Errorf("the lost disk still owns a table: %+v", d.Announcement(2))
	}
	if d.Heartbeat(inc("b", 5), hb(4)) {
		t.Error("a late heartbeat of the lost disk is accepted")
	}
	if !d.Heartbeat(inc("b", 1), hb(5)) || d.Announcement(2).By != inc("b", 1) {
		t.Errorf("the new disk's heartbeat is ignored: %+v", d.Announcement(2))
	}
}
