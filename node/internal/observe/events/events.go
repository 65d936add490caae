package events

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/notify"
)

const (
	// eventsKept is the number of events that a node keeps for late subscribers.
	eventsKept = 1024
	// eventsPoll is the polling interval for changes that have no notification.
	eventsPoll = 500 * time.Millisecond
)

// Feed numbers a node's events and keeps the latest. It is safe for concurrent use.
type Feed struct {
	self  api.Incarnation
	log   *slog.Logger
	count func(api.EventKind)

	mu struct {
		sync.Mutex
		kept  []api.Event // the oldest first
		next  uint64      // number of the next event; the first is 1
		more  chan struct{}
		folds map[foldKey]*fold
	}
}

// New returns a Feed that calls count for each event.
func New(self api.Incarnation, log *slog.Logger, count func(api.EventKind)) *Feed {
	e := &Feed{self: self, log: log, count: count}
	e.mu.next = 1
	e.mu.more = make(chan struct{})
	e.mu.folds = map[foldKey]*fold{}
	return e
}

// Emit publishes and logs an event.
func (e *Feed) Emit(x api.Event) {
	id := e.publish(x)
	e.log.Info("event", "event_id", id, "kind", string(x.Kind), "text", x.String())
}

// publish sets an event's node and id, and its time unless it has one, and adds it to the feed.
func (e *Feed) publish(x api.Event) (id string) {
	x.Node = e.self.Node
	x.Time = cmp.Or(x.Time, time.Now()).UTC()
	e.mu.Lock()
	x.ID = api.EventID(e.self, e.mu.next)
	e.mu.next++
	e.mu.kept = append(e.mu.kept, x)
	if extra := len(e.mu.kept) - eventsKept; extra > 0 {
		e.mu.kept = slices.Delete(e.mu.kept, 0, extra)
	}
	close(e.mu.more)
	e.mu.more = make(chan struct{})
	e.mu.Unlock()
	e.count(x.Kind)
	return x.ID
}

// After implements server.Watch.
func (e *Feed) After(id string) (list []api.Event, last string, more <-chan struct{}, err error) { //nolint:revive // all four belong together
	inc := e.self
	from := uint64(0)
	known := false
	lost := 0
	if id != "" {
		of, n, err := api.ParseEventID(id)
		if err != nil {
			return nil, "", nil, &api.Error{Code: api.CodeBadRequest, Message: err.Error(), Hint: "name the id of the last event that you have, or none"}
		}
		if of == inc {
			from = n
			known = true
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	oldest := e.mu.next - uint64(len(e.mu.kept))
	if known && from+1 < oldest {
		lost = int(oldest - from - 1)
	}
	from = min(max(from+1, oldest), e.mu.next)
	if lost > 0 {
		list = append(list, api.Event{
			ID: api.EventID(inc, from-1), Time: time.Now().UTC(), Node: e.self.Node, Kind: api.EventGap, Count: lost,
		})
	}
	list = append(list, e.mu.kept[from-oldest:]...)
	return list, api.EventID(inc, e.mu.next-1), e.mu.more, nil
}

// Polled is the state whose changes have no notification.
type Polled struct {
	Claim func() *api.Claim // the drain claim, or nil
	// Sent and Taken count the snapshots since the start.
	Sent  func() (taken, failed, bytes uint64)
	Taken func() uint64
}

// Run polls repeated events, the drain claim and snapshots, and emits their events until ctx ends.
func (e *Feed) Run(ctx context.Context, p Polled) error {
	var sent, failed, taken uint64
	claimed := ""
	for {
		select {
		case <-notify.Tick(eventsPoll):
		case <-ctx.Done():
			e.emitRepeats(time.Now().Add(foldPeriod))
			return nil
		}
		e.emitRepeats(time.Now())
		by := ""
		if claim := p.Claim(); claim != nil {
			by = claim.By
		}
		if by != claimed {
			e.Emit(api.Event{Kind: api.EventClaim, Member: e.self.Node, From: claimed, To: by})
			claimed = by
		}
		s, f, _ := p.Sent()
		r := p.Taken()
		for why, count := range map[string]uint64{"sent": s - sent, "failed": f - failed, "taken": r - taken} {
			if count > 0 {
				e.Emit(api.Event{Kind: api.EventSnapshot, Member: e.self.Node, Count: int(count), Why: why})
			}
		}
		sent = s
		failed = f
		taken = r
	}
}
