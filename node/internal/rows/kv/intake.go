package kv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/sleep"
)

const (
	// maxBodies bounds the total bytes of request bodies in memory. Slow clients can hold a body for a long time.
	maxBodies = 256 << 20

	// SmallBody is the size up to which a body always gets its memory. The shares of connections and calls bound their number.
	SmallBody = 4 << 10
	// LargeBody is the size from which a request may be refused before it is read, and is decoded in a time slice. No more of
	// a body is read before it has waited for an upload permit.
	LargeBody = 64 << 10

	// ChunkTimeout is the time that a client has for each LargeBody bytes.
	ChunkTimeout = 30 * time.Second
)

// newBodies returns the budget of bodies. The largest transaction in JSON, with its copies, fits under any memory limit.
func newBodies(m quota.Memory) *quota.Pool {
	return quota.NewPool(max(m.Scale(maxBodies), 7*api.MaxRequestBytes))
}

// Arrival describes a body that is still in its client.
type Arrival struct {
	Holder quota.Holder // without a table, the request is not about rows
	Size   int          // -1: unknown
	// MaxWait bounds each wait for an upload permit. 0 is for a client that repeats no write: its request outlasts overload as
	// in RetryOnOverload.
	MaxWait time.Duration
	Waiters Waiters // of the connection
}

// Waiters is a semaphore of a connection's bodies that wait unread, if they would hold up its other requests. A further body
// is read at once, and waits in memory. Nil means no bound.
type Waiters chan struct{}

// Enter reports whether a body may wait unread. If so, Leave must follow the wait.
func (w Waiters) Enter() bool {
	select {
	case w <- struct{}{}:
		return true
	default:
		return w == nil
	}
}

// Leave ends a wait.
func (w Waiters) Leave() {
	if w != nil {
		<-w
	}
}

// Body is the memory and the upload permit of one request. A front end calls Grow before each allocation, then Arrived,
// Decode if there is something to parse, and Release after the answer. The zero Body can only be released.
type Body struct {
	s       *Service
	from    Arrival
	memory  quota.Part
	permit  *permit
	arrived bool
}

// Receive begins the intake of a body. It refuses a large body that the router would refuse afterwards.
func (s *Service) Receive(a Arrival) (Body, error) {
	b := Body{s: s, from: a, memory: s.bodies.For(a.Holder)}
	if b.isPatient() {
		return b, nil
	}
	return b, s.admit(a.Holder, a.Size)
}

func (b *Body) isPatient() bool { return b.from.MaxWait == 0 }

// admit refuses a large request while its holder has too many large writes in progress.
func (s *Service) admit(h quota.Holder, bytes int) error {
	if bytes < LargeBody || h.Table == "" {
		return nil
	}
	return s.o.Router.Admit(h, bytes)
}

// Grow charges memory before it is allocated, or returns too-many-requests. The call that makes the body large leaves the
// rest in the client until the body has an upload permit.
func (b *Body) Grow(ctx context.Context, bytes int) error {
	held := b.memory.Held()
	if held+bytes <= SmallBody || (b.arrived && b.permit != nil) { // bodies that wait must not starve the body at work
		b.memory.Add(bytes)
		return nil
	}
	if b.arrived || !b.from.Waiters.Enter() {
		return b.charge(bytes)
	}
	defer b.from.Waiters.Leave()
	if held <= LargeBody && held+bytes > LargeBody {
		if err := b.awaitPermit(ctx, b.expectedSize(held+bytes)); err != nil {
			return err
		}
	}
	if held > 0 && b.isPatient() { // bodies that hold memory and wait for more may wait for each other
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, api.Patience)
		defer cancel()
	}
	return b.attempt(ctx, func() error { return b.charge(bytes) })
}

// IsQuick reports whether the body has an upload permit that has not lapsed. Only such a body should allocate far ahead.
func (b *Body) IsQuick() bool { return b.permit.isHeld() }

func (b *Body) charge(bytes int) error {
	if b.memory.Try(bytes) {
		return nil
	}
	b.s.o.Meter.Refused(quota.Bodies)
	return tooMany("this node has too many request bodies in flight: the limit is %d bytes, and three quarters of it for one client at one table", b.s.bodies.Limit)
}

func (b *Body) awaitPermit(ctx context.Context, size int) (err error) {
	wait := b.maxWait(ctx)
	b.permit, err = b.s.uploads.acquire(ctx, b.from.Holder, size, false, wait)
	switch {
	case err == nil, errors.Is(err, errSlowSenders):
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	}
	b.s.o.Meter.Refused(quota.Uploads)
	return tooMany("too many large requests of this client to this table are in progress: this one has waited %v for its turn", wait.Round(time.Millisecond))
}

func (b *Body) expectedSize(least int) int {
	if b.from.Size < 0 {
		return api.MaxValue
	}
	return max(b.from.Size, least)
}

// maxWait leaves a patient request a quarter of its time for the work.
func (b *Body) maxWait(ctx context.Context) time.Duration {
	if b.isPatient() {
		return time.Until(patienceOf(ctx)) * 3 / 4
	}
	return b.from.MaxWait
}

func (b *Body) attempt(ctx context.Context, try func() error) error {
	if b.isPatient() {
		return RetryOnOverload(ctx, nil, try)
	}
	return try()
}

// Arrived reports that the body is read. A large body without a permit waits for one, because many slow uploads can end
// together. If that takes too long, the router judges the request.
func (b *Body) Arrived(ctx context.Context, size int) {
	b.arrived = true
	b.from.Size = size
	if size > LargeBody && !b.permit.beginWork() {
		b.permit, _ = b.s.uploads.acquire(ctx, b.from.Holder, size, true, b.maxWait(ctx))
	}
}

// Decode calls parse. A large body waits for a time slice, and may be refused then, so that little is decoded in vain.
func (b *Body) Decode(ctx context.Context, parse func() error) error {
	if b.from.Size < LargeBody {
		return parse()
	}
	return b.attempt(ctx, func() error { return b.s.inTimeSlice(ctx, b.from.Holder, b.from.Size, parse) })
}

// inTimeSlice decodes or encodes a request of a size.
func (s *Service) inTimeSlice(ctx context.Context, h quota.Holder, bytes int, work func() error) error {
	if bytes < LargeBody {
		return work()
	}
	reservation := s.o.Answers.Reserve(h)
	defer reservation.Release()
	if err := reservation.AwaitTurn(ctx); err != nil {
		return err
	}
	if err := s.admit(h, bytes); err != nil {
		return err
	}
	return work()
}

// Release gives back the memory and the permit. It may be called again.
func (b *Body) Release() {
	b.memory.Release()
	b.permit.release()
}

func tooMany(format string, args ...any) error {
	return &api.Error{
		Code: api.CodeTooMany, Message: fmt.Sprintf(format, args...), RetryAfter: time.Second,
		Hint: "the request had no effect: retry it later, and send fewer at a time",
	}
}

// The pauses between the attempts of a request double from FirstPause to LastPause.
const (
	FirstPause = 10 * time.Millisecond
	LastPause  = 500 * time.Millisecond
)

// longestWait stands in for the deadline of a request that has none. The answers to far clients can hold memory for minutes.
const longestWait = 10 * time.Minute

// patienceOf returns the time until which a request may wait for the end of an overload.
func patienceOf(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(longestWait)
}

// RetryOnOverload repeats a request that meets overload, until shortly before its deadline. Such a request had no effect,
// and etcd's clients do not repeat writes themselves.
//
// A table's limit can hold a request for as long as its client likes. That wait ends once leaving is closed, or else it
// would keep a stopping node's port shut for all clients. At a limit and at a stopping node, a request without a deadline
// has only api.Patience.
func RetryOnOverload(ctx context.Context, leaving <-chan struct{}, try func() error) error {
	err := try()
	if err == nil {
		return nil
	}
	refusedAt := time.Now()
	deadline := patienceOf(ctx)
	_, hasDeadline := ctx.Deadline()
	for pause := FirstPause; ; pause = min(2*pause, LastPause) {
		e, refused := errors.AsType[*api.Error](err)
		if !refused || e.Code != api.CodeTooMany || e.RetryAfter == 0 || (e.Limited && isClosed(leaving)) {
			return err
		}
		if !hasDeadline && (e.Limited || isClosed(leaving)) {
			deadline = refusedAt.Add(api.Patience)
		}
		wait := pause/2 + rand.N(pause/2) //nolint:gosec // spreads the attempts, not for security
		stage := trace.Queue
		var wake <-chan struct{}
		if e.Limited { // an earlier attempt would only be forwarded in vain
			wait += e.RetryAfter
			stage = trace.Limit
			wake = leaving
		}
		if time.Until(deadline) < max(wait, pause)+pause {
			return err
		}
		trace.From(ctx).Enter(stage)
		if !sleep.OrWake(ctx, wait, wake) {
			return err
		}
		err = try()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
