package trace

import (
	"context"
	"sync"
	"time"

	"tidal/node/api"
)

// Stage is a step or a wait of a request. The numbers are on the wire: append only.
type Stage uint8

// The stages. docs/operate/monitor.md explains them to operators.
const (
	Receive   Stage = iota // the request arrives and is decoded
	Queue                  // the node is overloaded
	NoOwner                // the table has no owner
	Peer                   // the way to the owner and back, and the owner's own stages if it does not tell them
	Limit                  // the table is at a limit
	Backlog                // earlier writes of the table, or disks that are behind
	Commit                 // a quorum stores the write, and the owner applies it
	Quorum                 // a quorum confirms the owner for a read
	Read                   // rows are read
	Memory                 // the answer waits for room
	Processor              // a large request waits for its turn
	Send                   // the answer is encoded and sent

	stages
)

// String returns the stage's name, as in the log.
func (s Stage) String() string {
	return [stages]string{
		Receive: "receive", Queue: "queue", NoOwner: "no-owner", Peer: "peer", Limit: "limit", Backlog: "backlog", Commit: "commit",
		Quorum: "quorum", Read: "read", Memory: "memory", Processor: "processor", Send: "send",
	}[s]
}

// Times holds the time of each Stage.
type Times [stages]time.Duration

// Facts is the content of a Trace.
type Facts struct {
	Op    api.Op // 0 until the request is decoded
	Key   string // the first that the request names
	Owner string // the node that served it
	Rows  int    // visited, as a store.Meter counts them
	Times Times
}

// Trace is the record of one request, which is in one stage at a time. It is safe for concurrent use, and the methods
// of a nil Trace do nothing.
type Trace struct {
	mu    sync.Mutex
	facts Facts
	stage Stage
	since time.Time
}

// Begin starts a new trace, whose request has been in the stage Receive since a time.
func (t *Trace) Begin(since time.Time) { t.since = since }

type traceKey struct{}

// With returns the context of a request that has a trace.
func With(ctx context.Context, t *Trace) context.Context {
	return context.WithValue(ctx, traceKey{}, t)
}

// From returns the trace of a request, or nil.
func From(ctx context.Context) *Trace {
	t, _ := ctx.Value(traceKey{}).(*Trace)
	return t
}

// Enter begins a stage, and returns the stage that it has ended.
func (t *Trace) Enter(next Stage) (was Stage) {
	if t == nil {
		return next
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settleLocked()
	was = t.stage
	t.stage = next
	return was
}

// settleLocked adds the time since the last call to the current stage.
func (t *Trace) settleLocked() {
	elapsed := time.Since(t.since)
	t.facts.Times[t.stage] += elapsed
	t.since = t.since.Add(elapsed)
}

// Describe names the request. A request can take several operations, and only the first counts.
func (t *Trace) Describe(op api.Op, key string) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.facts.Op == 0 {
		t.facts.Op = op
		t.facts.Key = key
	}
}

// SetOwner names the node to which the request has gone.
func (t *Trace) SetOwner(node string) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.facts.Owner = node
}

// AddRows counts visited rows.
func (t *Trace) AddRows(rows int) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.facts.Rows += rows
}

// AddRemote takes over what the owner has recorded of a forwarded request. Its stages are a part of the stage Peer.
func (t *Trace) AddRemote(rows int, times []time.Duration) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settleLocked()
	t.facts.Rows += rows
	for stage := Queue; stage < Send && int(stage) < len(times); stage++ {
		part := min(times[stage], t.facts.Times[Peer])
		t.facts.Times[Peer] -= part
		t.facts.Times[stage] += part
	}
}

// Facts returns the record up to now.
func (t *Trace) Facts() Facts {
	if t == nil {
		return Facts{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settleLocked()
	return t.facts
}
