package cluster

import (
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// fullDisks tracks the nodes whose disks are full. They accept no rows, so a write needs a quorum of other nodes.
type fullDisks struct {
	own atomic.Bool // this node's disk is full
	any atomic.Bool // at least one node's disk is full
	mu  struct {
		sync.Mutex
		others map[string]bool // peers with a full disk
	}
}

// setPeer records a peer's report. After a change it returns all peers with a full disk.
func (r *fullDisks) setPeer(node string, full bool) (others map[string]bool, changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.others[node] == full {
		return nil, false
	}
	others = maps.Clone(r.mu.others)
	if others == nil {
		others = map[string]bool{}
	}
	delete(others, node)
	if full {
		others[node] = true
	}
	r.mu.others = others
	r.any.Store(r.own.Load() || len(others) > 0)
	return others, true
}

// setOwn records whether this node's disk is full.
func (r *fullDisks) setOwn(full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.own.Store(full)
	r.any.Store(full || len(r.mu.others) > 0)
}

// peerFull reports whether a peer's disk is full.
func (r *fullDisks) peerFull(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.others[node]
}

// DiskFull reports whether the disk of a member, including this node, is full.
func (ps *Peers) DiskFull(node string) bool {
	if node == ps.o.Node {
		return ps.fullDisks.own.Load()
	}
	return ps.fullDisks.peerFull(node)
}

// MayWrite returns an error if full disks block puts to a table that this node owns: no quorum of
// its voters has space, or this node is full and has yet to hand the table over. A voter that is
// down is no error: the write waits for its return.
func (ps *Peers) MayWrite(id api.TableID) error {
	if !ps.fullDisks.any.Load() {
		return nil
	}
	t, ok := ps.View().Table(id)
	if !ok {
		return nil
	}
	voters := 0
	full := 0
	for _, r := range t.Replicas {
		if !r.Voter {
			continue
		}
		voters++
		if ps.DiskFull(r.Node) {
			full++
		}
	}
	switch quorum := voters/2 + 1; {
	case full > 0 && voters-full < quorum:
		return &api.Error{
			Code: api.CodeDiskFull, RetryAfter: 5 * time.Second,
			Message: fmt.Sprintf("table %s takes only deletes: %d of its %d voters have a full disk, and a put needs %d with space", t.Name, full, voters, quorum),
			Hint:    "delete rows, drop a table, enlarge the disks or add nodes; `tidal status` names the full disks",
		}
	case ps.fullDisks.own.Load():
		return &api.Error{Code: api.CodeNoOwner, Message: "the disk of node " + ps.o.Node + " is full, and table " + t.Name + " is being handed over"}
	}
	return nil
}

const (
	// unreportedHeadroom is assumed of a full disk at feature level 1, whose heartbeats report none.
	unreportedHeadroom = 4 << 20
	// leastShare lets a delete of the largest row through, however many owners share a disk.
	leastShare = 2 << 20
)

// noteHeadroom records the headroom of a peer's disk.
func (ps *Peers) noteHeadroom(node string, hb *wire.Heartbeat) {
	headroom := int64(math.MaxInt64)
	switch {
	case hb.Headroom != nil:
		headroom = *hb.Headroom
	case hb.DiskFull:
		headroom = unreportedHeadroom
	}
	ps.headrooms.set(node, &headroom, false)
}

// Headroom returns the bytes that the deletes of the tables owned here may write on a member's disk. Each member may
// own tables, so each gets a share. A peer that is down holds no delete up.
func (ps *Peers) Headroom(node string) int64 {
	whole := int64(math.MaxInt64)
	reported := ps.headrooms.of(node)
	switch {
	case node == ps.o.Node:
		whole = ps.o.Headroom()
	case reported != nil && ps.DownText(node) == "":
		whole = *reported
	}
	owners := int64(max(len(ps.View().Members), 1))
	return max(whole/owners, min(whole, leastShare))
}
