package addressbook

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// addressVersion is the first byte of a stored address.
const addressVersion = 1

// Book holds announced, reported and stored addresses. It is safe for concurrent use.
type Book struct {
	mu struct {
		sync.Mutex
		announced map[string]Announcement      // by node: from its newest incarnation
		reported  map[string]map[string]string // by reporting member, then by node
		stored    map[string]string            // on this node's disk
	}
}

// Announcement is the address that an incarnation sent in its hello.
type Announcement struct {
	by      api.Incarnation
	disk    api.DiskID
	Address string
}

// Covers reports whether the announcement is from the given start of a disk, or a later start.
func (a *Announcement) Covers(disk api.DiskID, start uint64) bool {
	return a.disk == disk && a.by.Start >= start
}

// New returns an empty Book.
func New() *Book {
	a := &Book{}
	a.mu.announced = map[string]Announcement{}
	a.mu.reported = map[string]map[string]string{}
	a.mu.stored = map[string]string{}
	return a
}

// Announce records the address in a hello, unless that incarnation or a newer one is already known.
func (a *Book) Announce(h *wire.Hello) (changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if old := a.mu.announced[h.Incarnation.Node]; h.Address == "" || old.Covers(h.Disk, h.Incarnation.Start) {
		return false
	}
	a.mu.announced[h.Incarnation.Node] = Announcement{h.Incarnation, h.Disk, h.Address}
	return true
}

// Report records the addresses that a member reports, and the URL at which it answered.
func (a *Book) Report(from, url string, members []wire.Member) {
	all := make(map[string]string, len(members))
	for _, m := range members {
		all[m.Node] = m.Address
	}
	all[from] = url
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.reported[from] = all
}

// Announcement returns a node's last announcement, or the zero value.
func (a *Book) Announcement(node string) Announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.announced[node]
}

// AllAnnounced returns the address of every node that has connected.
func (a *Book) AllAnnounced() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := make([]string, 0, len(a.mu.announced))
	for _, x := range a.mu.announced {
		out = append(out, x.Address)
	}
	return out
}

// Fallbacks returns the stored and the reported addresses of a node. Entries may be empty.
func (a *Book) Fallbacks(node string) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := []string{a.mu.stored[node]}
	for _, from := range slices.Sorted(maps.Keys(a.mu.reported)) {
		out = append(out, a.mu.reported[from][node])
	}
	return out
}

// Load reads the stored addresses.
func (a *Book) Load(db *store.DB) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	lo := store.NodeKey(store.NodeAddress)
	return db.Scan(lo, store.NodeKey(store.NodeAddress+1), func(k, v []byte) error {
		r := wire.NewReader(v)
		if version := r.Byte("version of the address"); r.Err() == nil && version != addressVersion {
			return fmt.Errorf("the address of node %s on disk is of version %d, this binary reads version %d", k[len(lo):], version, addressVersion)
		}
		a.mu.stored[string(k[len(lo):])] = string(r.Rest())
		return r.Err()
	})
}

// Store persists the announced addresses that the metadata lacks, and deletes the others. The
// metadata cannot record an address without a leader, and this node may restart meanwhile.
func (a *Book) Store(db *store.DB, v *meta.View) error {
	a.mu.Lock()
	old := a.mu.stored
	now := maps.Clone(old)
	for node, x := range a.mu.announced {
		now[node] = x.Address
	}
	a.mu.Unlock()
	maps.DeleteFunc(now, func(node, address string) bool {
		m, known := v.Member(node)
		return !known || m.Address == address
	})
	if maps.Equal(now, old) {
		return nil
	}
	b := db.NewBatch()
	for node := range old {
		b.Delete(append(store.NodeKey(store.NodeAddress), node...))
	}
	for node, address := range now {
		b.Set(append(store.NodeKey(store.NodeAddress), node...), append([]byte{addressVersion}, address...))
	}
	if err := b.Commit(true); err != nil {
		return fmt.Errorf("store the addresses of other nodes: %w", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.stored = now
	return nil
}
