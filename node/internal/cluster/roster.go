package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster/addressbook"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// Roster holds the members, their addresses and the progress of their disks. It may be ahead of
// the metadata.
type Roster struct {
	*shared

	reported  atomic.Pointer[wire.Roster] // the newest from another member; nil: none
	shown     []wire.Member               // last given to the host; only maintain uses it
	addresses *addressbook.Book
	updating  sync.Mutex // serializes updatePeers
	progress  *identity.Progress
	versions  sync.Map // node id to the release in its last hello
}

// members returns the members from the local metadata, or from a peer's roster if that is newer.
// Otherwise a node that missed a change could refuse the only peer able to update it.
func (ro *Roster) members() []wire.Member {
	if r := ro.reported.Load(); r != nil && r.Next > ro.View().NextReplica {
		return r.Members
	}
	return ro.View().Members
}

func (ro *Roster) member(node string) (wire.Member, bool) {
	all := ro.members()
	i := slices.IndexFunc(all, func(m wire.Member) bool { return m.Node == node })
	if i < 0 {
		return wire.Member{}, false
	}
	return all[i], true
}

func (ro *Roster) metaNode(replica uint64) string {
	if replica == 0 {
		return ""
	}
	for _, m := range ro.members() {
		if m.Replica == replica {
			return m.Node
		}
	}
	return ""
}

func metaNodes(members []wire.Member) map[uint64]string {
	nodes := make(map[uint64]string, len(members))
	for _, m := range members {
		nodes[m.Replica] = m.Node
	}
	return nodes
}

// updateMetaNodes gives the host the locations of the metadata replicas. Only maintain calls it.
func (ro *Roster) updateMetaNodes() {
	now := ro.members()
	if slices.Equal(now, ro.shown) {
		return
	}
	if ro.o.Host.SetNodes(uint64(api.MetaGroup), metaNodes(now)) == nil {
		ro.shown = now // otherwise the host is busy or stopping
	}
}

// MemberAddresses returns the advertised addresses of all members.
func (ro *Roster) MemberAddresses() []string {
	var out []string
	for _, m := range ro.View().Members {
		out = append(out, m.Address)
	}
	return out
}

// ServingAddresses omits the retired members, which close their ports before their removal is complete.
func (ro *Roster) ServingAddresses() []string {
	var out []string
	for _, m := range ro.View().Members {
		if !m.Retired {
			out = append(out, m.Address)
		}
	}
	return out
}

// WriteProgress adds the recorded progress of other nodes' disks to a batch.
func (ro *Roster) WriteProgress(b *store.Batch) { ro.progress.Write(b) }

// NotePass records that an incarnation's disk has synced a pass.
func (ro *Roster) NotePass(from api.Incarnation, pass uint64) {
	ro.progress.Passed(from, pass, time.Now())
}

// diskProgress returns the highest known progress of a node's disk, from this node's own records and
// from the metadata.
func (ro *Roster) diskProgress(node string, disk api.DiskID) wire.Sighting {
	s := ro.progress.Disk(disk)
	if noted, ok := ro.View().Seen(node); ok && noted.Disk == disk {
		s = mergeSightings(s, noted)
	}
	if m, ok := ro.member(node); ok && m.Disk == disk && !m.Last.IsZero() {
		s = mergeSightings(s, wire.Sighting{Disk: disk, Incarnation: m.Last})
	}
	return s
}

// mergeSightings combines two records of a disk: the newer incarnation and the higher pass.
func mergeSightings(a, b wire.Sighting) wire.Sighting {
	if a.Incarnation.IsZero() || b.Incarnation.Start > a.Incarnation.Start {
		a, b = b, a
	}
	a.Pass = max(a.Pass, b.Pass)
	if b.At.After(a.At) {
		a.At = b.At
	}
	return a
}

// addressOf returns the newest known address of a member.
func (ro *Roster) addressOf(m *wire.Member) string {
	if m.Node == ro.o.Node {
		return ro.advertised()
	}
	announced := ro.addresses.Announcement(m.Node)
	l, leased := ro.View().Lease(m.Node)
	switch {
	case leased && !announced.Covers(l.Disk, l.Incarnation.Start):
		return l.Address
	case announced.Address != "":
		return announced.Address
	}
	return m.Address
}

// Addresses returns all known addresses of a member, the newest first.
func (ro *Roster) Addresses(node string) []string {
	var out []string
	add := func(url string) {
		if url != "" && url != ro.advertised() && !slices.Contains(out, url) {
			out = append(out, url)
		}
	}
	if m, known := ro.member(node); known {
		add(ro.addressOf(&m))
		add(m.Address)
	}
	if l, leased := ro.View().Lease(node); leased {
		add(l.Address)
	}
	add(ro.o.Members[node])
	for _, url := range ro.addresses.Fallbacks(node) {
		add(url)
	}
	return out
}

// updatePeers gives the transport the newest address of each member.
func (ro *Roster) updatePeers() {
	ro.updating.Lock() // the last update must be the newest
	defer ro.updating.Unlock()
	addresses := map[string]string{}
	for _, m := range ro.members() {
		if m.Node != ro.o.Node {
			addresses[m.Node] = ro.addressOf(&m)
		}
	}
	ro.o.Net.SetPeers(addresses)
}
