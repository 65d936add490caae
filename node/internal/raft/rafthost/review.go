package rafthost

// This file keeps the outbox's lanes true while shipments wait. A copy can take minutes, and meanwhile a node may die or
// an operator may take a move back.

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"tidal/node/internal/sys/pace"
	"tidal/node/kit/sleep"
)

const reviewInterval = time.Second

var errWithdrawn = errors.New("the move that needed the snapshot was taken back")

// runReviews reviews the shipments at intervals, as long as there are any.
func (b *Outbox) runReviews(ctx context.Context) {
	for {
		select {
		case <-b.shipped:
		case <-ctx.Done():
			return
		}

		for b.Waiting() > 0 && sleep.For(ctx, reviewInterval) {
			b.passOnLargeShipments()
			b.promoteUrgentShipments()
			b.endWithdrawnTransfer()
		}
	}
}

// passOnLargeShipments spares large shipments the wait for a small one that is slow, for example to a frozen node.
func (b *Outbox) passOnLargeShipments() {
	for _, s := range b.queueOf(smallLane) {
		// The small lane meets an error of the disk again, and reports it.
		if errors.Is(b.checkIsSmallOnDisk(s.Group), errNotSmall) {
			b.requeue(s, smallLane, b.largeLaneOf(s))
		}
	}
}

func (b *Outbox) promoteUrgentShipments() {
	for _, s := range b.queueOf(plannedLane) {
		if b.largeLaneOf(s) == urgentLane && !b.isWithdrawn(s) {
			b.requeue(s, plannedLane, urgentLane)
		}
	}
}

// endWithdrawnTransfer frees the planned lane of a copy that its receiver would throw away. If raft still needs the
// snapshot, it asks again, and the snapshot then counts as urgent. So a wrong judgement only costs time.
func (b *Outbox) endWithdrawnTransfer() {
	b.mu.Lock()
	running := b.mu.running[plannedLane]
	b.mu.Unlock()

	if running != nil && b.isWithdrawn(running.Shipment) {
		running.cancel(errWithdrawn)
	}
}

func (b *Outbox) isWithdrawn(s Shipment) bool {
	return b.o.IsWithdrawn != nil && b.o.IsWithdrawn(s.Group, s.To)
}

func (b *Outbox) largeLaneOf(s Shipment) lane {
	if b.o.Priority(s.Group, s.To) == pace.Urgent {
		return urgentLane
	}

	return plannedLane
}

func (b *Outbox) queueOf(l lane) []Shipment {
	b.mu.Lock()
	defer b.mu.Unlock()

	return slices.Clone(b.mu.queues[l])
}

// requeue moves a shipment to another lane, unless it has started or was replaced meanwhile.
func (b *Outbox) requeue(s Shipment, from, to lane) {
	b.mu.Lock()
	defer b.mu.Unlock()

	i := slices.Index(b.mu.queues[from], s)
	if i < 0 {
		return
	}

	b.mu.queues[from] = slices.Delete(b.mu.queues[from], i, i+1)
	b.mu.queues[to] = append(b.mu.queues[to], s)
	b.wakeLanes()
}

// ErrNoRoom marks the error of a Carrier whose receiver has no disk space for the snapshot.
var ErrNoRoom = errors.New("the snapshot does not fit")

// The pause after a snapshot that did not fit doubles between these bounds, in ticks.
const minBackoffTicks, maxBackoffTicks = 10, 160

// backoff is the pause before the next snapshot to one replica.
type backoff struct {
	ticks int // its length
	until int // Stepper.ticks at its end
}

// DelaySnapshots pauses the snapshots to a replica that had no room for a shipment. Call it before ReportSnapshot.
func (s *Stepper) DelaySnapshots(sh Shipment) {
	g := s.groups[sh.Group]
	if g == nil || !g.ownsShipment(sh) {
		return
	}
	if g.backoffs == nil {
		g.backoffs = map[uint64]backoff{}
	}
	ticks := min(max(2*g.backoffs[sh.To].ticks, minBackoffTicks), maxBackoffTicks)
	g.backoffs[sh.To] = backoff{ticks: ticks, until: s.ticks + ticks}
}

// withholdsSnapshot reports whether a replica gets no snapshot now. One on a full disk is offered it only if it lacks a
// required entry: after deletes, the snapshot may be smaller than the copy that it replaces.
func (s *Stepper) withholdsSnapshot(g *group, to uint64) bool {
	if s.ticks < g.backoffs[to].until {
		return true
	}
	return !g.vital && s.pressure.fullPeers[g.nodes[to]] && g.progressOf(to).Match >= s.requiredIndex(g)
}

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
