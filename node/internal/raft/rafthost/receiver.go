package rafthost

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
)

// ReceiverOptions configure a Receiver.
type ReceiverOptions struct {
	DB  *store.DB
	Dir string // used only for staging; on the file system of the database
	Log *slog.Logger
	// Room returns an error if the disk has no space for the rest of a group's snapshot; nil: no check.
	Room     func(group uint64, received, total int64) error
	Pace     Pacer
	Priority Prioritizer
}

// Receiver stages and installs incoming snapshots, one of each lane at a time, in order of arrival.
type Receiver struct {
	o         ReceiverOptions
	slots     [laneCount]chan struct{}
	count     atomic.Uint64 // numbers the staging directories
	installed atomic.Uint64
	pending   atomic.Int64 // snapshots that have a slot, or wait for one

	mu struct {
		sync.Mutex
		receiving map[uint64]progress // by group
		// latest has the last offer of each sender, also after its end: the result may have been
		// lost with a connection.
		latest map[string]*reception
	}
}

type progress struct{ received, total uint64 }

// NewReceiver returns a Receiver, and removes files staged by an earlier run.
func NewReceiver(o ReceiverOptions) (*Receiver, error) {
	if o.Room == nil {
		o.Room = func(uint64, int64, int64) error { return nil }
	}
	r := &Receiver{o: o}
	for l := range laneCount {
		r.slots[l] = make(chan struct{}, 1)
	}
	r.mu.receiving = map[uint64]progress{}
	r.mu.latest = map[string]*reception{}
	return r, o.DB.RemoveFolder(o.Dir)
}

// Taken returns the number of snapshots installed.
func (r *Receiver) Taken() uint64 { return r.installed.Load() }

// Progress returns the received fraction of a group's snapshot, and whether one is being received.
func (r *Receiver) Progress(group uint64) (float64, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.mu.receiving[group]
	if !ok || p.total == 0 {
		return 0, ok
	}
	return min(float64(p.received)/float64(p.total), 1), true
}

// ReceivedBytes returns what has arrived of a group's snapshot, or 0 without one. Unlike Progress, it keeps rising if
// the snapshot is larger than its sender has estimated.
func (r *Receiver) ReceivedBytes(group uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.receiving[group].received
}

func (r *Receiver) setProgress(group uint64, p progress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.receiving[group] = p
}

func (r *Receiver) clearProgress(group uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.mu.receiving, group)
}

// Receive reads a snapshot, or the rest of an interrupted one, and returns nil once it is installed. It
// waits for a slot, and stages all parts before offering them to raft. ctx belongs to the connection: a
// started snapshot outlives it, but not the host.
func (r *Receiver) Receive(ctx context.Context, from string, h *Host, in Inbound) error {
	first, err := in.Next()
	if err != nil {
		return err
	}
	t := newReception(in)
	t.id, t.resumable = raftwire.DecodeSnapshotOffer(first)
	if t.resumable {
		switch earlier := r.register(from, t); {
		case earlier == nil:
		case earlier.id == t.id:
			return earlier.resume(ctx, in)
		default:
			earlier.supersede()
		}
	}
	defer close(t.done)

	r.pending.Add(1)
	defer r.pending.Add(-1)

	t.lane = laneOfFirstPart(first)
	select {
	case r.slots[t.lane] <- struct{}{}:
		t.result = r.receive(context.WithoutCancel(ctx), from, h, t, first)
		<-r.slots[t.lane]
	case <-ctx.Done():
		t.result = context.Cause(ctx)
	}

	return t.result
}

// laneOfFirstPart returns the lane of a snapshot that begins with an offer or a head. A damaged head fails in any lane.
func laneOfFirstPart(first []byte) lane {
	if id, isOffer := raftwire.DecodeSnapshotOffer(first); isOffer {
		return laneOfTransfer(id)
	}

	head, err := raftwire.DecodeSnapshot(first)
	if err == nil && head.Bytes <= SmallSnapshotBytes {
		return smallLane
	}

	return plannedLane
}

// register returns a sender's latest reception, and replaces it by t if the ids differ.
func (r *Receiver) register(from string, t *reception) *reception {
	r.mu.Lock()
	defer r.mu.Unlock()
	earlier := r.mu.latest[from]
	if earlier == nil || earlier.id != t.id {
		r.mu.latest[from] = t
	}
	return earlier
}

func (r *Receiver) receive(ctx context.Context, from string, h *Host, t *reception, first []byte) (err error) {
	if t.resumable { // the head follows the offer
		if err = t.conn().Ready(0); err != nil {
			return err
		}
		if first, err = r.nextPart(h, t); err != nil {
			return err
		}
	}
	dir := filepath.Join(r.o.Dir, strconv.FormatUint(r.count.Add(1), 10))
	stage, err := NewStage(r.o.DB, dir, first, func(group, replica uint64) (SnapshotSink, error) { return h.Arrive(ctx, group, replica) })
	if err != nil {
		return err
	}
	defer func() {
		r.clearProgress(stage.head.Group)
		err = errors.Join(err, stage.Drop())
		r.log(ctx, from, stage, err)
	}()
	if err := r.o.Room(stage.head.Group, 0, int64(stage.head.Bytes)); err != nil {
		return err
	}
	r.setProgress(stage.head.Group, stage.progress())
	if !t.resumable {
		if err := t.conn().Ready(0); err != nil {
			return err
		}
	}
	if err := r.stageParts(ctx, h, t, stage); err != nil {
		return fmt.Errorf("after %d bytes: %w", stage.Received(), err)
	}
	if err := h.Install(ctx, stage); err != nil {
		return err
	}
	r.installed.Add(1)
	return nil
}

// stageParts stages the parts after the head.
func (r *Receiver) stageParts(ctx context.Context, h *Host, t *reception, stage *Stage) error {
	for {
		part, err := r.nextPart(h, t)
		if err != nil {
			return err
		}
		whole, err := stage.Take(part)
		if err != nil {
			return err
		}
		at := stage.progress()
		r.setProgress(stage.head.Group, at)
		if whole {
			return nil
		}
		// The announced size may be too low, and others write to the disk too.
		if err := r.o.Room(stage.head.Group, int64(at.received), int64(at.total)); err != nil {
			return err
		}

		priority := r.o.Priority.priorityIn(t.lane, stage.head.Group, stage.head.To)
		if err := r.o.Pace(ctx, priority, len(part)); err != nil {
			return err
		}
	}
}

func (r *Receiver) log(ctx context.Context, from string, s *Stage, err error) {
	l := r.o.Log.With("group", s.head.Group, "from", from, "index", s.head.Index, "bytes", s.bytes)
	switch {
	case err == nil:
		l.InfoContext(ctx, "snapshot installed")
	case errors.Is(err, ErrUnwanted):
		l.DebugContext(ctx, "snapshot not wanted")
	default:
		l.WarnContext(ctx, "snapshot failed", "error", err.Error())
	}
}

var errSuperseded = errors.New("the sender began another snapshot")

// Inbound is one connection that brings parts of a snapshot.
type Inbound interface {
	// Next returns the next part, which is valid until the next call. It fails after too
	// long a silence.
	Next() ([]byte, error)
	// Ready lets the sender go on after its first part. For an offer, parts is the number of
	// parts that earlier connections brought.
	Ready(parts uint64) error
	// Close makes Next fail. It may be called from any goroutine.
	Close()
}

// reception is the receiving end of one snapshot. The call of Receive that got the first
// connection reads all of them; later calls hand theirs over and wait for the result.
type reception struct {
	id        uint64
	lane      lane
	resumable bool
	parts     uint64 // received, from the head on

	reconnect  chan Inbound
	superseded chan struct{}
	done       chan struct{}
	result     error // set before done is closed

	mu struct {
		sync.Mutex
		conn Inbound
	}
}

func newReception(in Inbound) *reception {
	t := &reception{reconnect: make(chan Inbound), superseded: make(chan struct{}), done: make(chan struct{})}
	t.mu.conn = in
	return t
}

func (t *reception) conn() Inbound {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.conn
}

// resume replaces the connection, which may not have noticed its end yet, and waits for the result.
func (t *reception) resume(ctx context.Context, in Inbound) error {
	t.conn().Close()
	for reconnect := t.reconnect; ; reconnect = nil {
		select {
		case reconnect <- in:
		case <-t.done:
			return t.result
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// supersede ends a reception that its sender has given up.
func (t *reception) supersede() {
	close(t.superseded)
	t.conn().Close()
}

// nextPart returns the next part from the current connection, or from the one that replaces it.
func (r *Receiver) nextPart(h *Host, t *reception) ([]byte, error) {
	for {
		part, err := t.conn().Next()
		if err == nil {
			t.parts++
			return part, nil
		}
		if !t.resumable || t.parts == 0 {
			return nil, err
		}
		t.conn().Close()
		in, werr := r.awaitReconnect(h, t)
		if werr != nil {
			return nil, fmt.Errorf("%w; %w", err, werr)
		}
		t.mu.Lock()
		t.mu.conn = in
		t.mu.Unlock()
		if in.Ready(t.parts) != nil {
			in.Close()
		}
	}
}

func (r *Receiver) awaitReconnect(h *Host, t *reception) (Inbound, error) {
	for waited := resumeGrace; ; waited += resumeGrace {
		select {
		case in := <-t.reconnect:
			return in, nil
		case <-t.superseded:
			return nil, errSuperseded
		case <-h.ended:
			return nil, ErrStopped
		case <-time.After(resumeGrace):
		}
		if waited >= resumeWindow || r.pending.Load() > 1 {
			return nil, fmt.Errorf("the sender did not reconnect within %v", waited)
		}
	}
}
