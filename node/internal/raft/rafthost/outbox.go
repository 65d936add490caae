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
)

// snapshotsAtOnce limits the concurrent snapshots that a node sends, and those that it receives. One
// saturates a disk or a link, and finishes sooner alone.
const snapshotsAtOnce = 1

// ErrInterrupted marks the error of a Carrier whose connection failed.
var ErrInterrupted = errors.New("the snapshot was interrupted")

// Carrier sends the parts that next returns to a node, over one connection, until io.EOF. A
// part is valid until the next call. After the first part it waits for the receiver, and calls
// ready with the number of parts that the receiver has. It returns nil once the snapshot is installed.
type Carrier func(ctx context.Context, node string, next func() ([]byte, error), ready func(parts uint64) error) error

// Pacer blocks until the rate limit allows that many more bytes of snapshots.
type Pacer func(ctx context.Context, bytes int) error

// OutboxOptions configure an Outbox.
type OutboxOptions struct {
	DB      *store.DB
	Carrier Carrier
	Pace    Pacer
	// Resumable reports whether the cluster has reached raftwire.ResumableLevel.
	Resumable func() bool
	Log       *slog.Logger
}

// Outbox sends snapshots in request order. It implements Shipper.
type Outbox struct {
	o       OutboxOptions
	wake    chan struct{}
	sent    atomic.Uint64
	failed  atomic.Uint64
	resumed atomic.Uint64
	bytes   atomic.Uint64

	mu struct {
		sync.Mutex
		queue   []Shipment
		running int
	}
}

// NewOutbox returns an empty Outbox.
func NewOutbox(o OutboxOptions) *Outbox {
	return &Outbox{o: o, wake: make(chan struct{}, 1)}
}

// Ship implements Shipper. It replaces a queued shipment to the same replica, which has an older term.
func (b *Outbox) Ship(s Shipment) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, q := range b.mu.queue {
		if q.Group == s.Group && q.To == s.To {
			b.mu.queue[i] = s
			return
		}
	}
	b.mu.queue = append(b.mu.queue, s)
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// Waiting returns the number of snapshots that are queued or being sent.
func (b *Outbox) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.mu.queue) + b.mu.running
}

// Sent returns the numbers of installed and failed snapshots, and the bytes sent for both.
func (b *Outbox) Sent() (taken, failed, bytes uint64) {
	return b.sent.Load(), b.failed.Load(), b.bytes.Load()
}

// Resumed returns the number of times that a snapshot continued on a new connection.
func (b *Outbox) Resumed() uint64 { return b.resumed.Load() }

// waitsForOther reports whether a shipment to another node is queued.
func (b *Outbox) waitsForOther(node string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.mu.queue, func(s Shipment) bool { return s.Node != node })
}

// take returns the next shipment, if there is one.
func (b *Outbox) take() (Shipment, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.mu.queue) == 0 {
		return Shipment{}, false
	}
	s := b.mu.queue[0]
	b.mu.queue = b.mu.queue[1:]
	b.mu.running++
	return s, true
}

func (b *Outbox) done() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.running--
}

// Run sends queued snapshots until ctx ends, and reports each result to h.
func (b *Outbox) Run(ctx context.Context, h *Host) error {
	for {
		s, ok := b.take()
		if !ok {
			select {
			case <-b.wake:
				continue
			case <-ctx.Done():
				return nil
			}
		}
		err := b.deliver(ctx, h, s)
		b.done()
		if err == nil {
			b.sent.Add(1)
		} else {
			b.failed.Add(1)
		}
		b.log(ctx, s, err)
		if errors.Is(err, ErrNoRoom) {
			h.notify(func(stepper *Stepper) { stepper.DelaySnapshots(s) })
		}
		if b.report(ctx, h, s, err == nil) {
			return nil
		}
	}
}

func (b *Outbox) log(ctx context.Context, s Shipment, err error) {
	if err != nil {
		b.o.Log.WarnContext(ctx, "snapshot not installed", "group", s.Group, "to", s.Node, "error", err.Error())
		return
	}
	b.o.Log.InfoContext(ctx, "snapshot sent", "group", s.Group, "to", s.Node)
}

// report delivers a shipment's result, retrying while the inbox is full. It returns true if ctx or the
// host has ended.
func (b *Outbox) report(ctx context.Context, h *Host, s Shipment, taken bool) (ended bool) {
	for {
		err := h.ReportSnapshot(s, taken)
		if !errors.Is(err, ErrBusy) {
			return err != nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return true
		}
	}
}
