package rafthost

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/kit/sleep"
)

// ErrInterrupted marks the error of a Carrier whose connection failed.
var ErrInterrupted = errors.New("the snapshot was interrupted")

var errOvertaken = errors.New("an urgent snapshot for the same node goes first")

// Carrier sends the parts that next returns to a node, over one connection, until io.EOF. A
// part is valid until the next call. After the first part it waits for the receiver, and calls
// ready with the number of parts that the receiver has. It returns nil once the snapshot is installed.
type Carrier func(ctx context.Context, node string, next func() ([]byte, error), ready func(parts uint64) error) error

// OutboxOptions configure an Outbox.
type OutboxOptions struct {
	DB       *store.DB
	Carrier  Carrier
	Pace     Pacer
	Priority Prioritizer
	// IsWithdrawn reports whether a replica has been taken out of its table's plan. It may be nil.
	IsWithdrawn func(group, replica uint64) bool
	// SmallBytes is the size up to which a snapshot counts as small. It must not exceed SmallSnapshotBytes.
	SmallBytes uint64
	// Resumable reports whether the cluster has reached raftwire.ResumableLevel.
	Resumable func() bool
	Log       *slog.Logger
}

// Outbox sends the snapshots of each lane in request order. It implements Shipper.
type Outbox struct {
	o       OutboxOptions
	wake    [laneCount]chan struct{}
	shipped chan struct{} // starts the reviews
	sent    atomic.Uint64
	failed  atomic.Uint64
	resumed atomic.Uint64
	bytes   atomic.Uint64

	mu struct {
		sync.Mutex
		queues  [laneCount][]Shipment
		running [laneCount]*runningShipment // nil: the lane is free
	}
}

// runningShipment is a shipment that has its lane.
type runningShipment struct {
	Shipment

	cancel context.CancelCauseFunc
}

func (r *runningShipment) goesTo(node string) bool { return r != nil && r.Node == node }

// NewOutbox returns an empty Outbox.
func NewOutbox(o OutboxOptions) *Outbox {
	b := &Outbox{o: o, shipped: make(chan struct{}, 1)}
	for l := range laneCount {
		b.wake[l] = make(chan struct{}, 1)
	}

	return b
}

// Ship implements Shipper. It replaces a queued shipment to the same replica, which has an older term. Each shipment
// begins in the small lane, because its size must be read from the disk, and Ship must not block.
func (b *Outbox) Ship(s Shipment) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if queued := b.queuedForReplicaLocked(s); queued != nil {
		*queued = s
		return
	}

	b.mu.queues[smallLane] = append(b.mu.queues[smallLane], s)
	b.wakeLanes()

	select {
	case b.shipped <- struct{}{}:
	default:
	}
}

// queuedForReplicaLocked returns the queued shipment that goes to the same replica as s, or nil.
func (b *Outbox) queuedForReplicaLocked(s Shipment) *Shipment {
	for _, queue := range b.mu.queues {
		for i := range queue {
			if queue[i].Group == s.Group && queue[i].To == s.To {
				return &queue[i]
			}
		}
	}

	return nil
}

func (b *Outbox) wakeLanes() {
	for _, wake := range b.wake {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

// Waiting returns the number of snapshots that are queued or being sent.
func (b *Outbox) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()

	count := 0
	for l := range laneCount {
		count += len(b.mu.queues[l])
		if b.mu.running[l] != nil {
			count++
		}
	}

	return count
}

// Sent returns the numbers of installed and failed snapshots, and the bytes sent for both.
func (b *Outbox) Sent() (taken, failed, bytes uint64) {
	return b.sent.Load(), b.failed.Load(), b.bytes.Load()
}

// Resumed returns the number of times that a snapshot continued on a new connection.
func (b *Outbox) Resumed() uint64 { return b.resumed.Load() }

// waitsForOther reports whether a lane has a shipment to another node in its queue.
func (b *Outbox) waitsForOther(l lane, node string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.mu.queues[l], func(s Shipment) bool { return s.Node != node })
}

// take gives a lane to its next shipment, if one may start. cancel must end that shipment's transfer.
func (b *Outbox) take(l lane, cancel context.CancelCauseFunc) (Shipment, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	i := b.nextLocked(l)
	if i < 0 {
		return Shipment{}, false
	}

	s := b.mu.queues[l][i]
	b.mu.queues[l] = slices.Delete(b.mu.queues[l], i, i+1)
	b.mu.running[l] = &runningShipment{s, cancel}

	return s, true
}

// nextLocked returns the position of the shipment that a lane sends next, or -1.
//
// A receiver keeps one large transfer of each sender, and takes a second offer as the end of the first. So an urgent
// shipment ends a planned transfer to the same node, which raft then requests again.
func (b *Outbox) nextLocked(l lane) int {
	queue := b.mu.queues[l]
	if len(queue) == 0 {
		return -1
	}

	if l == plannedLane {
		return slices.IndexFunc(queue, func(s Shipment) bool { return !b.hasUrgentForLocked(s.Node) })
	}

	planned := b.mu.running[plannedLane]
	if l == urgentLane && planned.goesTo(queue[0].Node) {
		planned.cancel(errOvertaken)
		return -1
	}

	return 0
}

func (b *Outbox) hasUrgentForLocked(node string) bool {
	isQueued := slices.ContainsFunc(b.mu.queues[urgentLane], func(s Shipment) bool { return s.Node == node })
	return isQueued || b.mu.running[urgentLane].goesTo(node)
}

// free ends the transfer of a lane.
func (b *Outbox) free(l lane) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.mu.running[l] = nil
	b.wakeLanes()
}

// passToLargeLane frees the small lane, and queues its shipment by its priority.
func (b *Outbox) passToLargeLane(s Shipment) {
	next := b.largeLaneOf(s)

	b.mu.Lock()
	defer b.mu.Unlock()

	if b.queuedForReplicaLocked(s) == nil { // Otherwise a later term has replaced it meanwhile.
		b.mu.queues[next] = append(b.mu.queues[next], s)
	}
	b.mu.running[smallLane] = nil
	b.wakeLanes()
}

// Run sends queued snapshots until ctx ends, and reports each result to h.
func (b *Outbox) Run(ctx context.Context, h *Host) error {
	var lanes sync.WaitGroup
	for l := range laneCount {
		lanes.Go(func() { b.runLane(ctx, h, l) })
	}
	lanes.Go(func() { b.runReviews(ctx) })
	lanes.Wait()

	return nil
}

func (b *Outbox) runLane(ctx context.Context, h *Host, l lane) {
	for ctx.Err() == nil {
		if b.sendNext(ctx, h, l) {
			continue
		}

		select {
		case <-b.wake[l]:
		case <-ctx.Done():
		}
	}
}

// sendNext sends one shipment of a lane. It returns false if none may start.
func (b *Outbox) sendNext(ctx context.Context, h *Host, l lane) bool {
	transferring, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s, found := b.take(l, cancel)
	if !found {
		return false
	}

	// A small snapshot cannot resume. If its connection breaks, it takes a large lane, in which it can.
	err := b.deliver(transferring, h, l, s)
	needsToResume := l == smallLane && errors.Is(err, ErrInterrupted) && b.o.Resumable()
	if errors.Is(err, errNotSmall) || needsToResume {
		b.passToLargeLane(s)
		return true
	}

	b.free(l)
	b.noteResult(ctx, s, err, context.Cause(transferring))

	if errors.Is(err, ErrNoRoom) {
		h.notify(func(stepper *Stepper) { stepper.DelaySnapshots(s) })
	}
	b.report(ctx, h, s, err == nil)

	return true
}

// noteResult counts and logs the end of a transfer. One that the outbox itself has ended is no failure, although its
// error speaks of a closed connection.
func (b *Outbox) noteResult(ctx context.Context, s Shipment, err, whyCancelled error) {
	switch {
	case err == nil:
		b.sent.Add(1)
		b.o.Log.InfoContext(ctx, "snapshot sent", "group", s.Group, "to", s.Node)
	case errors.Is(whyCancelled, errOvertaken) || errors.Is(whyCancelled, errWithdrawn):
		b.o.Log.InfoContext(ctx, "snapshot cancelled", "group", s.Group, "to", s.Node, "reason", whyCancelled.Error())
	default:
		b.failed.Add(1)
		b.o.Log.WarnContext(ctx, "snapshot not installed", "group", s.Group, "to", s.Node, "error", err.Error())
	}
}

// report delivers a shipment's result, retrying while the inbox is full, until ctx or the host has ended.
func (b *Outbox) report(ctx context.Context, h *Host, s Shipment, taken bool) {
	for errors.Is(h.ReportSnapshot(s, taken), ErrBusy) {
		if !sleep.For(ctx, 10*time.Millisecond) {
			return
		}
	}
}
