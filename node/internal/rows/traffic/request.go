package traffic

import (
	"context"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/trace"
)

// codeLimit counts the refusals for a table's rate, which clients get as too-many-requests.
const codeLimit api.Code = "table-limit"

// Origin names the sender of a request, and its table.
type Origin struct {
	Client, Address string
	Table           string // as the client has sent it
}

// Request is the record of one request. It is safe for concurrent use, and the methods of a nil Request do nothing.
type Request struct {
	t     *Table
	from  Origin
	begun time.Time
	trace trace.Trace

	// The lock of the Table guards these.
	figures        *figures
	received, sent int64
	ended          bool
}

// Begin counts a request that has just begun.
func (t *Table) Begin(from Origin, begun time.Time) *Request {
	if t == nil {
		return nil
	}
	r := &Request{t: t, from: from, begun: begun}
	r.trace.Begin(begun)
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.pairs[pair{from.Client, from.Table}]
	if f == nil {
		if api.CheckTable(from.Table) != nil {
			r.from.Table = ""
		}
		f = t.figuresLocked(pair{from.Client, strings.Clone(r.from.Table)}, begun)
	}
	f.settle(begun)
	f.active++
	f.window.Current.requests++
	f.address = from.Address
	f.last = begun
	r.figures = f
	return r
}

// Into returns a context that carries the trace of the request's stages.
func (r *Request) Into(ctx context.Context) context.Context {
	if r == nil {
		return ctx
	}
	return trace.With(ctx, &r.trace)
}

func (r *Request) figuresLocked(now time.Time) *figures {
	if r.figures.merged {
		r.figures = &r.t.rest
	}
	r.figures.settle(now)
	return r.figures
}

// Received counts bytes of the request.
func (r *Request) Received(bytes int) { r.addBytes(int64(bytes), 0) }

// Sent counts bytes of the answer, also after Detach.
func (r *Request) Sent(bytes int) { r.addBytes(0, int64(bytes)) }

func (r *Request) addBytes(received, sent int64) {
	if r == nil || received+sent == 0 {
		return
	}
	r.t.mu.Lock()
	defer r.t.mu.Unlock()
	if r.figures.merged && r.ended { // a watch can outlast the figures of its request, and be the only traffic of its pair
		r.figures = r.t.figuresLocked(pair{r.from.Client, r.from.Table}, time.Now())
	}
	c := &r.figuresLocked(time.Now()).window.Current
	c.received += received
	c.sent += sent
	r.received += received
	r.sent += sent
}

// Detach ends a request that goes on for as long as its client likes, such as a watch. Its time says nothing, and a
// later End counts only its refusal.
func (r *Request) Detach() {
	if r == nil {
		return
	}
	r.t.mu.Lock()
	defer r.t.mu.Unlock()
	if !r.ended {
		r.ended = true
		r.figuresLocked(time.Now()).active--
	}
}

// End counts the result of the request: refusal is nil unless it has failed.
func (r *Request) End(refusal *api.Error) {
	if r == nil {
		return
	}
	facts := r.trace.Facts()
	now := time.Now()
	took := now.Sub(r.begun)
	code := refusalCode(refusal)
	r.t.mu.Lock()
	f := r.figuresLocked(now)
	timed := !r.ended
	if timed {
		r.ended = true
		f.active--
		f.window.Current.latencies.Add(took)
	}
	if timed && facts.Op.Writes() {
		f.window.Current.writes++
	}
	if code != "" {
		one := map[api.Code]uint64{code: 1}
		f.refused = addCounts(f.refused, one)
		f.window.Current.refused = addCounts(f.window.Current.refused, one)
	}
	warn := code == api.CodeTooMany && now.Sub(f.warned) >= warnEvery
	if warn {
		f.warned = now
	}
	received := r.received
	sent := r.sent
	r.t.mu.Unlock()
	if warn {
		r.t.slow.o.Log.Warn("a budget refuses requests of a client", "client", r.from.Client, "table", r.from.Table, "address", r.from.Address,
			"error", refusal.Message, "hint", "`tidal clients` shows what each client uses")
	}
	if timed && took >= r.t.slow.o.Slow {
		r.t.slow.add(&api.SlowRequest{
			Time: now.UTC(), Client: r.from.Client, Address: r.from.Address, Table: r.from.Table, Received: received, Sent: sent,
			Code: code, Micros: took.Microseconds(),
		}, &facts)
	}
}

// refusalCode returns the code under which an error counts, or "" for one that belongs to the normal use of a table.
func refusalCode(e *api.Error) api.Code {
	if e == nil {
		return ""
	}
	switch e.Code {
	case api.CodeRowNotFound, api.CodePreconditionFailed, api.CodeLeaseNotFound, api.CodeLeaseExists, api.CodeCompacted:
		return ""
	case api.CodeTooMany:
		if e.Limited {
			return codeLimit
		}
	default:
	}
	return e.Code
}
