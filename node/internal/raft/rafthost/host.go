package rafthost

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/internal/disk/store"
)

// Bounds of the inbox.
const (
	maxInboxBytes = 64 << 20 // for raft batches (excess is dropped) and again for proposals (ErrBusy)
	maxInboxCalls = 64 << 10 // proposals, reads and other calls; excess gets ErrBusy
	gatherItems   = 64       // enough for a pass
)

// followerWait is the time after which a follower's read is better sent to the leader. A replica that has left its
// group may get no answer, and a planned change must not hold its node's reads up for long.
const followerWait = 400 * time.Millisecond

// Host runs a Stepper in one loop, fed by an inbox and a ticker. Ticks that a busy loop missed count as
// one, so that a delay causes no election. Its methods are safe for concurrent use.
type Host struct {
	stepper  *Stepper
	tick     time.Duration
	start    time.Time
	wake     chan struct{}
	ended    chan struct{} // closed once the loop has ended and answered all pending calls
	synced   atomic.Uint64
	passes   atomic.Uint64
	logBytes atomic.Int64 // bytes of all logs
	awake    atomic.Int64
	turned   atomic.Int64 // Clock at the end of the last loop iteration
	rate     tickRate

	mu struct {
		sync.Mutex
		items      []item
		batchBytes int // size of the raft batches in items
		calls      int // number of calls in items
		callBytes  int // size of the proposals in items
		ended      bool
		// abandon has a channel for each group that was read or proposed to. AbandonWaiters closes it.
		abandon map[uint64]chan struct{}
		// expiry ends the reads of followers that began before expiryUntil: see followerExpiry.
		expiry      chan struct{}
		expiryUntil time.Duration
	}
}

// item is an inbox element: a call or a batch of raft messages. Both share one queue, so that a peer's
// messages follow the Alive call for that peer.
type item struct {
	call  func(*Stepper)
	from  string
	start uint64
	batch []byte
}

// NewHost returns a host that takes ownership of s. tick is the tick interval; 0: 100 ms.
func NewHost(s *Stepper, tick time.Duration) *Host {
	if tick == 0 {
		tick = 100 * time.Millisecond
	}
	h := &Host{stepper: s, tick: tick, start: time.Now(), wake: make(chan struct{}, 1), ended: make(chan struct{})}
	s.o.Defers = true
	h.synced.Store(s.Synced())
	h.mu.abandon = map[uint64]chan struct{}{}
	return h
}

// Run runs the loop until ctx ends or a fatal error occurs. Pending calls then fail with ErrNotLeader or
// ErrUnknown.
func (h *Host) Run(ctx context.Context) (err error) {
	defer h.end()
	defer func() {
		if r := recover(); r != nil {
			err = panicError(r)
		}
	}()
	t := time.NewTicker(h.tick)
	defer t.Stop()
	due := time.NewTimer(h.tick)
	defer due.Stop()
	var deferred <-chan time.Time // nil unless work is deferred
	for {
		ticked := false
		select {
		case <-ctx.Done():
			return nil
		case at := <-t.C:
			ticked = h.rate.due(time.Since(at), h.tick)
		case <-due.C:
		case <-deferred:
			deferred = nil
			h.stepper.RunDeferred()
		case <-h.wake:
			h.gather()
		}
		load := h.stepper.o.DB.Load()
		h.stepper.Slow(load >= store.LoadHeavy)
		if load == store.LoadFull {
			// A write would block in the database. Skip ticks and passes, so that the node counts as
			// stalled, but keep answering calls.
			h.drainInbox()
			h.stepper.activity.begin(Writing, 0, h.LastIteration())
			continue
		}
		h.stepper.activity.end()
		if ticked {
			h.stepper.SetOverloaded(h.rate.overloaded.Load())
			h.stepper.Tick()
		}
		if err := h.turn(); err != nil { //nolint:contextcheck // a started pass must finish
			return err
		}
		h.turned.Store(int64(h.Clock()))
		if at, waits := h.stepper.NextCampaign(); waits {
			due.Reset(at - h.Clock())
		}
		if deferred == nil && h.stepper.HasDeferred() {
			deferred = time.After(deferral)
		}
	}
}

// panicError converts a recovered panic. It must be called from the deferred function, which still has the stack.
func panicError(r any) error {
	if lost, ok := r.(error); ok && errors.Is(lost, store.ErrDamaged) {
		return lost // disk damage, not a bug: see raftLogger
	}
	return fmt.Errorf("the raft loop failed: %v\n%s", r, debug.Stack())
}

// gather yields, so that runnable goroutines can add their requests to the next pass and share its sync. A backlog is
// processed at once, because each yield takes long under overload.
func (h *Host) gather() {
	h.mu.Lock()
	backlog := len(h.mu.items) >= gatherItems || h.mu.batchBytes+h.mu.callBytes >= maxMessage
	h.mu.Unlock()
	if !backlog {
		runtime.Gosched()
	}
}

// Wake triggers a loop iteration, to retry postponed work.
func (h *Host) Wake() { h.signal() }

// turn drains the inbox and runs one pass. Remaining work is left to the next iteration, so that a busy
// loop still sees its ticks and the end of its context.
func (h *Host) turn() error {
	h.drainInbox()
	h.stepper.RunCampaigns(h.Clock())
	if !h.stepper.Dirty() {
		return nil
	}
	if err := h.stepper.Pass(h.Clock()); err != nil {
		return err
	}
	h.synced.Store(h.stepper.Synced())
	h.passes.Add(1)
	h.logBytes.Store(h.stepper.LogBytes())
	h.awake.Store(int64(h.stepper.Awake()))
	if h.stepper.Dirty() {
		h.signal()
	}
	return nil
}

// drainInbox passes all queued items to the Stepper.
func (h *Host) drainInbox() {
	for _, i := range h.take() {
		if i.call != nil {
			i.call(h.stepper)
			continue
		}
		// TLS rules out corruption in transit. If a batch is malformed anyway, its remaining messages
		// count as lost, which raft tolerates.
		_ = h.stepper.Deliver(i.from, i.start, i.batch)
	}
}

func (h *Host) take() []item {
	h.mu.Lock()
	defer h.mu.Unlock()
	items := h.mu.items
	h.mu.items = nil
	h.mu.batchBytes = 0
	h.mu.calls = 0
	h.mu.callBytes = 0
	return items
}

func (h *Host) end() {
	defer close(h.ended)
	h.mu.Lock()
	items := h.mu.items
	h.mu.items = nil
	h.mu.ended = true
	h.mu.Unlock()
	for _, i := range items {
		if i.call != nil {
			i.call(h.stepper)
		}
	}
	h.stepper.Stop()
}

func (h *Host) signal() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// Deliver queues a batch of raft messages from the given start of a node, and takes ownership of it.
func (h *Host) Deliver(from string, start uint64, batch []byte) {
	h.mu.Lock()
	drop := h.mu.ended || h.mu.batchBytes+len(batch) > maxInboxBytes
	if !drop {
		h.mu.items = append(h.mu.items, item{from: from, start: start, batch: batch})
		h.mu.batchBytes += len(batch)
	}
	h.mu.Unlock()
	if !drop {
		h.signal()
	}
}

// post queues a call that holds size bytes.
func (h *Host) post(size int, f func(*Stepper)) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.ended:
		return ErrStopped
	case h.mu.calls >= maxInboxCalls || (size > 0 && h.mu.callBytes+size > maxInboxBytes):
		return ErrBusy
	}
	h.mu.items = append(h.mu.items, item{call: f})
	h.mu.calls++
	h.mu.callBytes += size
	h.signal()
	return nil
}

// notify queues a state change. It ignores the inbox limits, because callers do not retry.
func (h *Host) notify(f func(*Stepper)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.mu.ended {
		h.mu.items = append(h.mu.items, item{call: f})
		h.signal()
	}
}

type outcome struct {
	answer any
	err    error
}

// wait posts f and waits for its result. It returns lost if ctx or the host ends while f may be running.
func (h *Host) wait(ctx context.Context, lost error, f func(s *Stepper, done func(any, error))) (any, error) {
	return h.waitSized(ctx, 0, nil, lost, f)
}

// waitSized is wait for a call that holds size bytes. It also returns lost when abandoned is closed.
func (h *Host) waitSized(ctx context.Context, size int, abandoned <-chan struct{}, lost error, f func(s *Stepper, done func(any, error))) (any, error) {
	c := make(chan outcome, 1)
	err := h.post(size, func(s *Stepper) { f(s, func(a any, err error) { c <- outcome{a, err} }) })
	if err != nil {
		return nil, err
	}
	select {
	case o := <-c:
		return o.answer, o.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", lost, context.Cause(ctx))
	case <-abandoned:
		return nil, fmt.Errorf("%w: %w", lost, errAbandoned)
	case <-h.ended:
	}
	select {
	case o := <-c:
		return o.answer, o.err
	default: // a pass failed before it answered the call
		return nil, fmt.Errorf("%w: %w", lost, errLoopEnded)
	}
}

var (
	errLoopEnded = errors.New("the raft loop ended")
	errAbandoned = errors.New("the raft loop is late, and another node leads the group")
)

// abandoned returns a channel that the next AbandonWaiters of the group closes.
func (h *Host) abandoned(group uint64) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.mu.abandon[group]
	if c == nil {
		c = make(chan struct{})
		h.mu.abandon[group] = c
	}
	return c
}

// AbandonWaiters fails a group's waiting proposals with ErrUnknown and its reads with ErrNotLeader. It is for a
// stalled loop whose group another node leads. The loop still processes the requests when it resumes.
func (h *Host) AbandonWaiters(group uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.mu.abandon[group]; c != nil {
		close(c)
		delete(h.mu.abandon, group)
	}
}

// Propose replicates data as an entry of a group and returns the machine's
// answer. Errors: ErrNoGroup, ErrNotLeader, ErrBusy, ErrSlowDisk and ErrStopped
// (nothing was done), ErrUnknown (it may have been, or may still be).
func (h *Host) Propose(ctx context.Context, group uint64, id [16]byte, data []byte) (any, error) {
	return h.ProposeIf(ctx, group, id, data, nil)
}

// ProposeIf is Propose with the condition of Stepper.ProposeIf. The condition runs in the loop, so it must be quick.
func (h *Host) ProposeIf(ctx context.Context, group uint64, id [16]byte, data []byte, condition func() error) (any, error) {
	if h.stepper.o.DB.Load() == store.LoadFull {
		return nil, ErrSlowDisk
	}
	return h.waitSized(ctx, len(data), h.abandoned(group), ErrUnknown, func(s *Stepper, done func(any, error)) {
		if s.refusesProposal(group, len(data)) {
			done(nil, ErrSlowDisk)
			return
		}
		s.ProposeIf(group, id, data, condition, done)
	})
}

// ReadIndex returns once every write acknowledged before the call is applied here. Errors: ErrNoGroup,
// ErrNotLeader, ErrBusy, ErrStopped, or the end of ctx.
func (h *Host) ReadIndex(ctx context.Context, group uint64) error {
	_, err := h.waitSized(ctx, 0, h.abandoned(group), ErrNotLeader, func(s *Stepper, done func(any, error)) {
		s.Read(group, func(err error) { done(nil, err) })
	})
	return err
}

// ReadAsFollower is ReadIndex for a replica that does not lead. Errors: ErrNoGroup, ErrNotFollowing, ErrBusy, ErrStopped,
// or the end of ctx.
func (h *Host) ReadAsFollower(ctx context.Context, group uint64) error {
	_, err := h.waitSized(ctx, 0, h.followerExpiry(), ErrNotFollowing, func(s *Stepper, done func(any, error)) {
		s.ReadAsFollower(group, func(err error) { done(nil, err) })
	})
	return err
}

// followerExpiry returns a channel that is closed in about followerWait, also if the loop stalls. Reads share it, because
// a timer for each would cost 2 % of a read.
func (h *Host) followerExpiry() <-chan struct{} {
	now := h.Clock()
	h.mu.Lock()
	defer h.mu.Unlock()
	if now >= h.mu.expiryUntil {
		expiry := make(chan struct{})
		time.AfterFunc(followerWait, func() { close(expiry) })
		h.mu.expiry = expiry
		h.mu.expiryUntil = now + followerWait/10
	}
	return h.mu.expiry
}

// Transfer hands a group to another replica and returns once this one does not
// lead it any more. Errors: ErrNoGroup, ErrNotLeader, ErrBusy, ErrTransfer,
// ErrStopped, or the end of ctx.
func (h *Host) Transfer(ctx context.Context, group, to uint64) error {
	_, err := h.wait(ctx, ErrTransfer, func(s *Stepper, done func(any, error)) {
		s.Transfer(group, to, func(err error) { done(nil, err) })
	})
	return err
}

// Add opens a replica, and creates it if necessary.
func (h *Host) Add(ctx context.Context, o GroupOptions) error {
	_, err := h.wait(ctx, ErrStopped, func(s *Stepper, done func(any, error)) { done(nil, s.Add(o)) })
	return err
}

// Remove deletes a replica permanently.
func (h *Host) Remove(ctx context.Context, group uint64) error {
	_, err := h.wait(ctx, ErrStopped, func(s *Stepper, done func(any, error)) { done(nil, s.Remove(group)) }) //nolint:contextcheck // a started removal must finish
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.mu.abandon, group) // the loop answers any remaining waiters
	return err
}

// Progress returns the status of a group's local replica. Errors: ErrNoGroup, ErrBusy, ErrStopped, or the
// end of ctx.
func (h *Host) Progress(ctx context.Context, group uint64) (Progress, error) {
	a, err := h.wait(ctx, ErrStopped, func(s *Stepper, done func(any, error)) {
		p, ok := s.Progress(group)
		if !ok {
			done(nil, ErrNoGroup)
			return
		}
		done(p, nil)
	})
	p, _ := a.(Progress) // the zero one with an error
	return p, err
}

// CaughtUpVoter returns the id of node's voter in a group led here, if that voter is active and at most reach
// entries and twice maxInflight bytes behind, and otherwise 0. It fails like Progress.
func (h *Host) CaughtUpVoter(ctx context.Context, group uint64, node string, reach uint64) (uint64, error) {
	p, err := h.Progress(ctx, group)
	if err != nil {
		return 0, err
	}
	for _, x := range p.Peers {
		if x.Node == node && x.Voter && x.Active && x.Match+reach >= p.Last && x.Lacks <= 2*maxInflight {
			return x.Replica, nil
		}
	}
	return 0, nil
}

// Arrive returns the consumer of an incoming snapshot for a local replica. Errors: ErrNoGroup,
// ErrUnwanted, ErrBusy, ErrStopped, or the end of ctx.
func (h *Host) Arrive(ctx context.Context, group, replica uint64) (SnapshotSink, error) {
	a, err := h.wait(ctx, ErrStopped, func(s *Stepper, done func(any, error)) {
		a, err := s.Arrive(group, replica)
		done(a, err)
	})
	in, _ := a.(SnapshotSink) // nil with an error
	return in, err
}

// Install replaces a replica's state with a staged snapshot, and returns once that is durable. It ignores
// the end of ctx, because the loop owns the stage until then. After ErrNoGroup, ErrUnwanted, ErrBusy or
// ErrStopped the replica is unchanged.
func (h *Host) Install(ctx context.Context, st *Stage) error {
	_, err := h.wait(context.WithoutCancel(ctx), ErrStopped, func(s *Stepper, done func(any, error)) {
		s.Install(st, func(err error) { done(nil, err) })
	})
	return err
}

// ReportSnapshot reports the result of a shipment. Errors: ErrStopped, or ErrBusy, after which the caller
// must retry: raft sends the replica nothing until it has the result.
func (h *Host) ReportSnapshot(sh Shipment, taken bool) error {
	return h.post(0, func(s *Stepper) { s.ReportSnapshot(sh, taken) })
}

// Unreachable reports that messages to a node may have been lost.
func (h *Host) Unreachable(node string) {
	_ = h.post(0, func(s *Stepper) { s.Unreachable(node) }) // if dropped, the next heartbeat detects the loss
}

// Alive reports that a node is up, with its start counter.
func (h *Host) Alive(node string, start uint64) {
	h.notify(func(s *Stepper) { s.Alive(node, start) })
}

// Dead reports that a node is down or stalled. Its messages are dropped until the next Alive.
func (h *Host) Dead(node string) { h.notify(func(s *Stepper) { s.Dead(node) }) }

// Replaced reports that a node's disk was replaced.
func (h *Host) Replaced(node string) { h.notify(func(s *Stepper) { s.Replaced(node) }) }

// PeerConnected reports a new connection to a node.
func (h *Host) PeerConnected(node string) { h.notify(func(s *Stepper) { s.PeerConnected(node) }) }

// Awake returns the number of groups that are not quiesced.
func (h *Host) Awake() int { return int(h.awake.Load()) }

// Campaign starts an election for a group.
func (h *Host) Campaign(group uint64) {
	_ = h.post(0, func(s *Stepper) { s.Campaign(group) }) // if dropped, the election timeout starts one
}

// Synced returns the number of the last synced batch.
func (h *Host) Synced() uint64 { return h.synced.Load() }

// LastIteration returns the Clock time of the last loop iteration.
func (h *Host) LastIteration() time.Duration { return time.Duration(h.turned.Load()) }

// Idle returns the time since the last loop iteration. A healthy loop iterates at least once a tick.
func (h *Host) Idle() time.Duration { return h.Clock() - time.Duration(h.turned.Load()) }

// Clock returns the time since NewHost. Passes and gauges use this clock.
func (h *Host) Clock() time.Duration { return time.Since(h.start) }

// LogBytes returns the approximate size of all logs on disk.
func (h *Host) LogBytes() int64 { return h.logBytes.Load() }

// Passes returns how many passes the loop has finished.
func (h *Host) Passes() uint64 { return h.passes.Load() }
