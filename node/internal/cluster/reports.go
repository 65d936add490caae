package cluster

import (
	"slices"
	"sync"
	"sync/atomic"

	"tidal/node/api"
)

// reports holds a value for each peer that reports one. It is usually empty, which callers can check
// without locking.
type reports[T any] struct {
	any atomic.Bool // nodes is not empty
	mu  struct {
		sync.Mutex
		nodes map[string]T
	}
}

// set stores a node's report, or deletes it if the node has nothing to report.
func (s *reports[T]) set(node string, x T, nothing bool) {
	if nothing && !s.any.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.nodes == nil {
		s.mu.nodes = map[string]T{}
	}
	s.mu.nodes[node] = x
	if nothing {
		delete(s.mu.nodes, node)
	}
	s.any.Store(len(s.mu.nodes) > 0)
}

// of returns a node's report, or the zero value.
func (s *reports[T]) of(node string) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.nodes[node]
}

// dedupState marks a node's full dedup caches: for generated request ids, and for client keys.
type dedupState struct{ made, keyed bool }

func (b dedupState) of(keyed bool) bool {
	if keyed {
		return b.keyed
	}
	return b.made
}

// DedupFull returns a peer that holds a replica of the table and whose dedup cache is full, or "".
// An owner accepts no write that a replica could not record. Silent peers are ignored.
func (ps *Peers) DedupFull(id api.TableID, keyed bool) string {
	if !ps.dedup.any.Load() {
		return ""
	}
	t, ok := ps.View().Table(id)
	if !ok {
		return ""
	}
	for _, r := range t.Replicas {
		if r.Node != ps.o.Node && ps.dedup.of(r.Node).of(keyed) && ps.Heard(r.Node) {
			return r.Node
		}
	}
	return ""
}

// Backlog reports whether a live peer with a voter of the table has a database that is behind, and whether every quorum
// includes such a peer.
func (ps *Peers) Backlog(id api.TableID) (some, quorum bool) {
	t, ok := ps.View().Table(id)
	if !ok || !ps.backlogs.any.Load() {
		return false, false
	}
	voters := 0
	quick := 0
	for _, r := range t.Replicas {
		if !r.Voter {
			continue
		}
		voters++
		switch {
		case r.Node == ps.o.Node:
			quick++
		case ps.DownText(r.Node) != "":
		case ps.backlogs.of(r.Node):
			some = true
		default:
			quick++
		}
	}
	return some, some && quick <= voters/2
}

// IsQuarantined reports whether a node's replica of a table is quarantined, as far as known here.
func (ps *Peers) IsQuarantined(id api.TableID, node string) bool {
	switch {
	case node == ps.o.Node:
		return slices.Contains(ps.o.Quarantined(), id)
	case !ps.quarantined.any.Load():
		return false
	}
	return slices.Contains(ps.quarantined.of(node), id)
}
