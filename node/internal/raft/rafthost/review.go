package rafthost

// This file keeps the outbox's lanes true while shipments wait. A copy can take minutes, and meanwhile a node may die or
// an operator may take a move back.

import (
	"context"
	"errors"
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
