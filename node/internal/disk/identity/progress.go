package identity

import (
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// Progress records the start counters and synced passes that peers report in hellos, heartbeats and
// raft batches. A peer reports only durable state, so a disk that returns with lower numbers has
// lost data.
//
// Changes go into each batch that the raft loop writes. State that depends on a peer's
// acknowledgement is therefore never stored without that peer's progress.
type Progress struct {
	mu struct {
		sync.Mutex
		disks map[api.DiskID]*wire.Sighting
		nodes map[string]*wire.Sighting // by node: the disk of its last hello
		dirty map[string]bool           // nodes whose progress is not stored yet
	}
}

// NewProgress returns an empty Progress.
func NewProgress() *Progress {
	m := &Progress{}
	m.mu.disks = map[api.DiskID]*wire.Sighting{}
	m.mu.nodes = map[string]*wire.Sighting{}
	m.mu.dirty = map[string]bool{}
	return m
}

// Load reads the stored records.
func (m *Progress) Load(db *store.DB) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	lo := store.NodeKey(store.NodeSeen)
	return db.Scan(lo, store.NodeKey(store.NodeSeen+1), func(k, v []byte) error {
		s, err := wire.DecodeSighting(v)
		if err != nil {
			return fmt.Errorf("stored disk progress of node %s: %w", k[len(lo):], err)
		}
		m.mu.disks[s.Disk] = &s
		m.mu.nodes[string(k[len(lo):])] = &s
		return nil
	})
}

// Write adds the changed records to a batch.
func (m *Progress) Write(b *store.Batch) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for node := range m.mu.dirty {
		b.Set(append(store.NodeKey(store.NodeSeen), node...), wire.AppendSighting(nil, m.mu.nodes[node]))
	}
	clear(m.mu.dirty)
}

// Hello records the progress in an admitted peer's hello.
func (m *Progress) Hello(h *wire.Hello, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.mu.disks[h.Disk]
	if s == nil {
		s = &wire.Sighting{Disk: h.Disk, Incarnation: h.Incarnation}
		m.mu.disks[h.Disk] = s
	}
	if h.Incarnation.Start > s.Incarnation.Start {
		s.Incarnation = h.Incarnation
	}
	s.Pass = max(s.Pass, h.Pass)
	s.At = now
	m.mu.nodes[h.Incarnation.Node] = s
	m.mu.dirty[h.Incarnation.Node] = true
}

// Passed records a running incarnation's last synced pass.
func (m *Progress) Passed(from api.Incarnation, pass uint64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.mu.nodes[from.Node]; s != nil && s.Incarnation == from {
		s.At = now
		if pass > s.Pass {
			s.Pass = pass
			m.mu.dirty[from.Node] = true
		}
	}
}

// Disk returns the record of a disk, or the zero value.
func (m *Progress) Disk(disk api.DiskID) wire.Sighting {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.mu.disks[disk]; s != nil {
		return *s
	}
	return wire.Sighting{}
}

// Node returns the record of the disk with which a node has last connected, or the zero value.
func (m *Progress) Node(node string) wire.Sighting {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.mu.nodes[node]; s != nil {
		return *s
	}
	return wire.Sighting{}
}
