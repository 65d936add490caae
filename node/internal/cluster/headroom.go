package cluster

import (
	"math"

	"tidal/node/internal/format/wire"
)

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
