package rafthost

import (
	"context"
	"math/rand/v2"

	"tidal/node/internal/sys/pace"
)

// lane is a queue of snapshots. A node sends one snapshot of each lane at a time, and receives one: a snapshot saturates
// a disk or a link, and finishes sooner alone. There are several lanes, so that a small or an urgent snapshot does not
// wait for minutes behind a large one.
type lane int

const (
	smallLane   lane = iota // These snapshots begin with their head instead of an offer, and do not resume.
	urgentLane              // These are large, and restore a table's redundancy.
	plannedLane             // These are all other large snapshots.
	laneCount
)

// SmallSnapshotBytes is the size up to which a snapshot takes the small lane, in bytes of keys and values.
const SmallSnapshotBytes = 16 << 20

// Pacer blocks until the rate limit allows that many more bytes of snapshots.
type Pacer func(ctx context.Context, priority pace.Priority, bytes int) error

// Prioritizer returns the priority of the snapshot that a replica of a group needs.
type Prioritizer func(group, replica uint64) pace.Priority

// priorityIn returns the present priority of a snapshot in a lane. It can change, for example if a node dies meanwhile.
func (p Prioritizer) priorityIn(l lane, group, replica uint64) pace.Priority {
	if l == smallLane {
		return pace.Urgent
	}

	return p(group, replica)
}

// A receiver must choose the lane from the offer, which has nothing but the transfer's id. So the id of an urgent
// transfer begins with a mark.
const (
	urgentMark  = 0xa1e7
	bitsOfDraws = 48
)

// newTransferID returns an id that identifies a transfer across its connections.
func newTransferID(l lane) uint64 {
	id := rand.Uint64N(1 << bitsOfDraws) //nolint:gosec // The id is no secret.
	if l == urgentLane {
		id |= urgentMark << bitsOfDraws
	}

	return id
}

func laneOfTransfer(id uint64) lane {
	if id>>bitsOfDraws == urgentMark {
		return urgentLane
	}

	return plannedLane
}
