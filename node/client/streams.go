package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/progress"
)

const (
	// streamPause is the backoff after a failed dial or a broken stream.
	streamPause = time.Second
	// httpFallbackTime is the time that a call over HTTP needs to notice a silent node and move to
	// another.
	httpFallbackTime = 3 * time.Second
)

// streams is a client's pool of streams, at most one usable per endpoint, with a cache of table
// owners.
type streams struct {
	c      *Client
	ctx    context.Context //nolint:containedctx // bounds background dials; cancelled by Close
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup

	httpFallbacks chan struct{} // has an element for each call that uses HTTP because a dial is overdue

	mu struct {
		sync.Mutex
		slots  map[string]*streamSlot // by address
		all    map[*stream]bool       // open streams, including draining ones
		owners map[string]string      // last known owner by table
		turn   int
		serial uint64 // value of Options.Renewed
		closed bool
	}
}

// streamSlot is the stream state of one endpoint.
type streamSlot struct {
	endpoint string
	stream   *stream       // the last one; it may have ended
	dialling chan struct{} // closed when the current dial ends; nil without one
	failed   time.Time     // time of the last dial, if it failed
}

func (p *streamSlot) usable() bool { return p.stream != nil && p.stream.usable() }

// shouldDial reports whether the endpoint needs a stream and is past its backoff. It asks the
// stream itself when it broke, so that the backoff already applies to calls that retry right after
// the break.
func (p *streamSlot) shouldDial(now time.Time) bool {
	failed := p.failed
	if p.stream != nil && p.stream.broke().After(failed) {
		failed = p.stream.broke()
	}
	return !p.usable() && p.dialling == nil && now.Sub(failed) >= streamPause
}

func newStreams(c *Client) *streams {
	ss := &streams{c: c, httpFallbacks: make(chan struct{}, c.o.Conns)}
	ss.ctx, ss.cancel = context.WithCancelCause(context.Background()) //nolint:forbidigo // streams outlive single calls
	ss.mu.all = map[*stream]bool{}
	ss.mu.owners = map[string]string{}
	ss.mu.slots = map[string]*streamSlot{}
	return ss
}

// close ends all streams and their pending calls.
func (ss *streams) close() {
	ss.mu.Lock()
	ss.mu.closed = true
	all := ss.mu.all
	ss.mu.all = map[*stream]bool{}
	ss.mu.Unlock()
	ss.cancel(errClosed)
	for s := range all {
		s.end(errClosed)
	}
	ss.wg.Wait()
}

// pick returns the stream to a table's owner if there is one, and otherwise the next in round-robin
// order. If no stream is open, it waits a moment for a dial. It returns nil if no stream is
// available.
func (ss *streams) pick(ctx context.Context, table string) *stream {
	ss.renew()
	for {
		s, dialled := ss.choose(table)
		if s != nil || dialled == nil {
			return s
		}
		select {
		case <-dialled:
		case <-ss.dialOverdue():
			if ss.admitHTTPFallback(ctx) {
				return nil
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// choose returns a usable stream, or a channel that is closed when a dial ends. Both are nil if all
// endpoints are in backoff.
func (ss *streams) choose(table string) (*stream, <-chan struct{}) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	owner := ss.mu.owners[table]
	now := time.Now()
	var usable []*stream
	for _, p := range ss.mu.slots {
		switch {
		case !p.usable():
		case p.stream.node == owner:
			return p.stream, nil
		default:
			usable = append(usable, p.stream)
		}
	}
	if owner != "" {
		if address := ss.c.nodes.AddressOf(owner); address != "" && ss.slotLocked(address).shouldDial(now) {
			ss.dialLocked(ss.slotLocked(address))
		}
	}
	ss.mu.turn++
	if len(usable) > 0 {
		return usable[ss.mu.turn%len(usable)], nil
	}
	return nil, ss.anyDialLocked(now)
}

func (ss *streams) slotLocked(address string) *streamSlot {
	if ss.mu.slots[address] == nil {
		ss.mu.slots[address] = &streamSlot{endpoint: address}
	}
	return ss.mu.slots[address]
}

// dialOverdue returns a channel that fires when a call has waited long enough for a stream to open.
// With Options.Once it never fires, because a benchmark of streams must not fall back to HTTP.
func (ss *streams) dialOverdue() <-chan time.Time {
	if ss.c.o.Once {
		return nil
	}
	return time.After(chooser.ProbeGap)
}

// admitHTTPFallback reports whether a call may use HTTP instead of waiting for a stream to open.
//
// It admits only Options.Conns calls at a time, because the handshakes of a whole burst would
// overwhelm a node that is merely slow. If the node is dead, the admitted calls find another node,
// and the waiting calls then open a stream to that node. A call that is short of time is always
// admitted. An admitted call counts towards the limit until ctx ends, so ctx must end with the
// call.
func (ss *streams) admitHTTPFallback(ctx context.Context) bool {
	if deadline, ok := progress.Deadline(ctx); ok && time.Until(deadline) < httpFallbackTime {
		return true
	}
	select {
	case ss.httpFallbacks <- struct{}{}:
		context.AfterFunc(ctx, func() { <-ss.httpFallbacks })
		return true
	default:
		return false
	}
}

// anyDialLocked returns the completion channel of a dial, and starts one if necessary. It returns
// nil if all endpoints are in backoff.
func (ss *streams) anyDialLocked(now time.Time) <-chan struct{} {
	for _, address := range ss.c.nodes.Route() {
		switch p := ss.slotLocked(address); {
		case p.dialling != nil:
			return p.dialling
		case p.shouldDial(now):
			return ss.dialLocked(p)
		}
	}
	return nil
}

// dialLocked starts a dial and returns a channel that is closed when it ends.
func (ss *streams) dialLocked(p *streamSlot) <-chan struct{} {
	dialled := make(chan struct{})
	serial := ss.mu.serial
	p.dialling = dialled
	if !ss.goLocked(func() { ss.dial(p, serial) }) {
		p.dialling = nil
		p.failed = time.Now()
		close(dialled)
	}
	return dialled
}

// goLocked starts f in a goroutine, or returns false if the client is closed.
func (ss *streams) goLocked(f func()) bool {
	if ss.mu.closed {
		return false
	}
	ss.wg.Go(f)
	return true
}

func (ss *streams) dial(p *streamSlot, serial uint64) {
	s, err := ss.c.dialStream(ss.ctx, p.endpoint)
	ss.mu.Lock()
	defer ss.mu.Unlock()
	close(p.dialling)
	p.dialling = nil
	if err != nil {
		p.failed = time.Now()
		return
	}
	p.stream = s
	p.failed = time.Time{}
	if serial != ss.mu.serial {
		s.drain() // the certificates changed during the dial
	}
	if !ss.goLocked(func() { ss.run(s) }) {
		s.end(errClosed)
		return
	}
	ss.mu.all[s] = true
}

func (ss *streams) run(s *stream) {
	s.run()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.mu.all, s)
}

// renew drains all streams if the certificates have changed.
func (ss *streams) renew() {
	if ss.c.o.Renewed == nil {
		return
	}
	serial := ss.c.o.Renewed()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if serial == ss.mu.serial {
		return
	}
	ss.mu.serial = serial
	for s := range ss.mu.all {
		s.drain()
	}
}

// setOwner caches a table's owner; "" clears the entry.
func (ss *streams) setOwner(table, owner string) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if owner == "" {
		delete(ss.mu.owners, table)
	} else if ss.mu.owners[table] != owner {
		ss.mu.owners[table] = owner
	}
}

// row sends a row request over streams, with retries. If no stream is available, done is false and
// the caller falls back to HTTP with the attempts recorded in t.
func (ss *streams) row(ctx context.Context, q *wire.ClientRequest, t *attempts) (r rowAnswer, done bool, err error) {
	if err = ss.c.Choose(ctx); err != nil {
		return r, true, err
	}
	table := q.Table
	if q.Local {
		table = "" // any node will do
	}
	for {
		s := ss.pick(ctx, table)
		if s == nil {
			return r, false, nil
		}
		cluster, err := t.bind(ss.c.nodes.Cluster())
		if err != nil {
			return r, true, t.final(ctx, err)
		}
		if s.cluster != nil && s.cluster != cluster {
			s.drain()
			continue
		}
		r, err := s.row(ctx, q)
		if err == nil {
			ss.c.retries.noteSuccess()
			if !q.Local {
				ss.setOwner(q.Table, r.Owner)
			}
			return r, true, nil
		}
		ss.noteFailure(ctx, s, q.Table, err)
		wait, again := t.failed(s.endpoint, call{writes: q.Op.Writes(), idempotent: q.Idem != "" || !q.Op.Writes()}, err)
		if ss.c.o.Once || !again || !sleepInTime(ctx, ss.c.retries.pause(wait)) {
			return r, true, t.final(ctx, err)
		}
	}
}

func (ss *streams) noteFailure(ctx context.Context, s *stream, table string, err error) {
	e, answered := errors.AsType[*api.Error](err)
	switch {
	case answered && e.Owner != "":
		ss.setOwner(table, e.Owner)
	case !answered:
		ss.setOwner(table, "")
		if ctx.Err() == nil {
			ss.c.nodes.Avoid(s.endpoint)
		}
	}
}

// row sends a request and waits for its answer.
func (s *stream) row(ctx context.Context, q *wire.ClientRequest) (rowAnswer, error) {
	payload, err := s.call(ctx, q)
	if err != nil {
		return rowAnswer{}, err
	}
	resp, err := wire.DecodeClientResponse(payload)
	if err != nil {
		return rowAnswer{}, fmt.Errorf("read the answer: %w", err)
	}
	r := rowAnswer{Response: resp.Response, position: resp.Position, node: s.node}
	if !q.Op.Writes() && !resp.Found {
		return r, &api.Error{Code: api.CodeRowNotFound, Message: "there is no row with this key in the table " + q.Table}
	}
	return r, nil
}
