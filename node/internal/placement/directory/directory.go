package directory

import (
	"maps"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
)

// Directory maps tables to their owners and terms. It is soft state, built from heartbeats and never stored.
type Directory struct {
	mu struct {
		sync.RWMutex
		announcements map[api.TableID]Announcement // the newest of each table
		incarnations  map[string]api.Incarnation   // by node: the newest that sent a hello
		disks         map[string]api.DiskID        // by node: its current disk
		replaced      map[string]api.Incarnation   // by node: the last incarnation of its previous disk
		reported      map[string]api.Incarnation   // by node: the incarnation that sent a full heartbeat
		owned         map[api.TableID]wire.Owned   // groups that this node owns, including the metadata
		ownedVersion  uint64                       // counts changes of owned
		version       uint64                       // counts changes of ownership on any node
		sent          map[string]sentState         // by peer: the ownership last sent to it
	}
}

// Announcement is a node's statement in a heartbeat that it owns a table.
type Announcement struct {
	By       api.Incarnation
	Term     uint64
	Frontier ready.Frontier
}

type sentState struct {
	ownedVersion uint64
	terms        map[api.TableID]uint64
}

// New returns an empty Directory.
func New() *Directory {
	d := &Directory{}
	d.mu.announcements = map[api.TableID]Announcement{}
	d.mu.incarnations = map[string]api.Incarnation{}
	d.mu.disks = map[string]api.DiskID{}
	d.mu.replaced = map[string]api.Incarnation{}
	d.mu.reported = map[string]api.Incarnation{}
	d.mu.owned = map[api.TableID]wire.Owned{}
	d.mu.sent = map[string]sentState{}
	return d
}

// Owner is a table's current owner.
type Owner struct {
	Node string
	Term uint64
}

// SetOwned notes whether this node owns a group now, and reports whether that changed.
func (d *Directory) SetOwned(id api.TableID, s rafthost.State) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	was, owned := d.mu.owned[id]
	switch {
	case s.Owns && was.Term != s.Term:
		d.mu.owned[id] = wire.Owned{Table: id, Term: s.Term, Replica: s.Replica}
	case !s.Owns && owned:
		delete(d.mu.owned, id)
	default:
		return false
	}
	d.mu.ownedVersion++
	d.mu.version++
	return true
}

// Owned returns the tables that this node owns.
func (d *Directory) Owned() []api.TableID {
	d.mu.RLock()
	defer d.mu.RUnlock()
	out := make([]api.TableID, 0, len(d.mu.owned))
	for id := range d.mu.owned {
		if id != api.MetaGroup {
			out = append(out, id)
		}
	}
	return out
}

// TakenOver returns the groups that this node believes it owns, but that a peer owns in a later term.
func (d *Directory) TakenOver() (out []api.TableID) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for id, o := range d.mu.owned {
		if d.mu.announcements[id].Term > o.Term {
			out = append(out, id)
		}
	}
	return out
}

// Announcement returns the newest announcement on a table, or the zero value.
func (d *Directory) Announcement(id api.TableID) Announcement {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.announcements[id]
}

// Heartbeat applies a heartbeat's announcements, and reports whether any owner changed.
func (d *Directory) Heartbeat(from api.Incarnation, hb *wire.Heartbeat) bool {
	if !hb.Full && len(hb.Owned) == 0 && len(hb.Gone) == 0 {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.incarnations[from.Node].Start > from.Start || d.mu.replaced[from.Node] == from {
		return false // a late heartbeat from an earlier incarnation
	}
	changed := false
	now := map[api.TableID]bool{}
	for _, o := range hb.Owned {
		now[o.Table] = true
		old := d.mu.announcements[o.Table]
		if o.Term < old.Term {
			continue
		}
		// A repeated announcement updates the frontier.
		d.mu.announcements[o.Table] = Announcement{By: from, Term: o.Term, Frontier: ready.Frontier{Term: o.Term, Index: o.Frontier}}
		changed = changed || old.By != from || old.Term != o.Term
	}
	if hb.Full {
		d.mu.reported[from.Node] = from
		changed = d.dropWhere(func(id api.TableID, c Announcement) bool { return c.By == from && !now[id] }) || changed
	}
	for _, id := range hb.Gone {
		if d.mu.announcements[id].By == from {
			delete(d.mu.announcements, id)
			changed = true
		}
	}
	if changed {
		d.mu.version++
	}
	return changed
}

// Unreported returns the lease holders that have not sent a full heartbeat yet.
func (d *Directory) Unreported(leases []wire.Lease) map[string]bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	out := map[string]bool{}
	for i := range leases {
		if inc := leases[i].Incarnation; d.mu.reported[inc.Node] != inc {
			out[inc.Node] = true
		}
	}
	return out
}

// SetDisk records a node's disk, and reports whether it replaces another. Start counters of
// different disks are not comparable, so a replacement resets the known incarnation.
func (d *Directory) SetDisk(node string, disk api.DiskID) (replaced bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	old, met := d.mu.disks[node]
	replaced = met && old != disk
	if replaced {
		d.mu.replaced[node] = d.mu.incarnations[node]
		delete(d.mu.incarnations, node)
	}
	d.mu.disks[node] = disk
	return replaced
}

// DropOlder drops the announcements of a node's incarnations other than alive, and reports
// whether there were any.
func (d *Directory) DropOlder(node string, alive api.Incarnation) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if alive.Start > d.mu.incarnations[node].Start {
		d.mu.incarnations[node] = alive
	}
	return d.dropWhere(func(_ api.TableID, c Announcement) bool { return c.By.Node == node && c.By != alive })
}

func (d *Directory) dropWhere(gone func(api.TableID, Announcement) bool) bool {
	n := len(d.mu.announcements)
	maps.DeleteFunc(d.mu.announcements, gone)
	if len(d.mu.announcements) == n {
		return false
	}
	d.mu.version++
	return true
}

// FillHeartbeat adds this node's ownership to a heartbeat: all of it if hb.Full, otherwise the
// changes since the last call for that peer. frontier returns a table's commit index.
func (d *Directory) FillHeartbeat(peer string, hb *wire.Heartbeat, frontier func(api.TableID) uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := d.mu.sent[peer]
	if !hb.Full && t.ownedVersion == d.mu.ownedVersion {
		return
	}
	terms := make(map[api.TableID]uint64, len(d.mu.owned))
	for id, o := range d.mu.owned {
		terms[id] = o.Term
		if hb.Full || t.terms[id] != o.Term {
			o.Frontier = frontier(id)
			hb.Owned = append(hb.Owned, o)
		}
	}
	for id := range t.terms {
		if _, still := terms[id]; !still && !hb.Full {
			hb.Gone = append(hb.Gone, id)
		}
	}
	d.mu.sent[peer] = sentState{ownedVersion: d.mu.ownedVersion, terms: terms}
}

// Owners returns the known owner of each table.
func (d *Directory) Owners(self string) map[api.TableID]Owner {
	d.mu.RLock()
	defer d.mu.RUnlock()
	out := make(map[api.TableID]Owner, len(d.mu.announcements)+len(d.mu.owned))
	for id, c := range d.mu.announcements {
		out[id] = Owner{c.By.Node, c.Term}
	}
	for id, o := range d.mu.owned {
		if o.Term >= out[id].Term {
			out[id] = Owner{self, o.Term}
		}
	}
	return out
}

// Read calls f with the owner of each table, unless the directory's version equals since. It returns
// the current version.
func (d *Directory) Read(self string, tables []*wire.Table, since uint64, f func(i int, o Owner)) (version uint64) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.mu.version == since {
		return since
	}
	for i, t := range tables {
		c := d.mu.announcements[t.ID]
		o := Owner{c.By.Node, c.Term}
		if own, ok := d.mu.owned[t.ID]; ok && own.Term >= o.Term {
			o = Owner{self, own.Term}
		}
		f(i, o)
	}
	return d.mu.version
}
