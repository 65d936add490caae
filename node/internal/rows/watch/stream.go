package watch

import (
	"cmp"
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/quota"
)

// ID identifies a watch in its stream. The caller chooses it, and uses it again only after the watch has ended.
type ID int64

// Watch selects events.
type Watch struct {
	Span      history.Span
	Start     int64 // the first revision; 0: the one after the current revision
	Previous  bool  // events have their previous rows
	NoPuts    bool
	NoDeletes bool
	Progress  bool // the watch gets periodic progress while it has no events
}

// Kind is the meaning of a Notice.
type Kind uint8

// The kinds of notices.
const (
	Created        Kind = iota + 1 // the first notice of a watch; it has the table's revision and Floor
	Events                         // whole revisions; the watch has been sent everything up to the header's revision
	Progress                       // likewise, without events
	StreamProgress                 // every watch has been sent everything up to the header's revision, and nothing later
	Cancelled                      // the last notice of a watch, after Cancel or with Err
	Compacted                      // the last notice of a watch whose next revision is below Floor
	Refused                        // the only notice of a watch that could not be created, with Err
)

// Notice is a message to a stream's client.
type Notice struct {
	Kind   Kind
	Watch  ID
	Header history.Header
	Events []history.Event // their rows are shared, and must not be modified
	Floor  int64
	Err    error
}

// Options configure a Stream.
type Options struct {
	Table    string
	Client   string        // the name in its certificate
	Role     api.Role      // of the client
	Meter    *quota.Meter  // may be nil
	Interval time.Duration // of periodic progress; 0: none
	// Backlog gives progress also to a watch that is catching up, with the revision that it has got to. A client that
	// takes silence for a lost node would otherwise start the same backlog again and again.
	Backlog      bool
	RequireOwner bool   // the stream ends with a routing error while the table has no owner
	Current      Source // reads the table's revision for a new watch or for progress; nil: the hub's source
	Room         Room   // nil: no budget
	// MaxRevisionBytes lowers the limit on the events of one revision, which is history.MaxAnswer if this is 0.
	MaxRevisionBytes int
}

func (o *Options) holder() quota.Holder {
	return quota.Holder{Client: api.Principal{Name: o.Client, Role: o.Role}, Table: o.Table}
}

// queuedOrders is the number of orders that may wait for Next before their sender waits too.
const queuedOrders = 64

// Stream is the watches of one client on one table. One goroutine calls Next, and Close after it. The other methods
// are safe for concurrent use.
type Stream struct {
	hub    *Hub
	o      Options
	last   atomic.Pointer[reading] // pins the table, from the first answer on
	orders chan func(context.Context)
	woken  chan struct{}

	finishing atomic.Bool
	endOnce   sync.Once
	ended     chan struct{}
	err       error // set before ended is closed

	// The feed's lock guards these.
	ready  []*watcher // pending watchers for the next round
	behind int        // watchers that wait for the scan
	open   int64      // watchers in the feed

	// Only Next uses the rest.
	feed      *feed // nil before the first watch
	watchers  map[ID]*watcher
	reporting map[ID]*watcher // those with Progress
	future    map[ID]*watcher // those that may start after the next revision
	ordered   bool            // the last piece of work was an order
	outbox    []Notice
	round     round
	wanted    int64 // a progress request waits for this revision; 0: none
	ticks     <-chan time.Time
	ticked    bool
}

// Open returns a stream without watches. The caller must close it.
func (h *Hub) Open(o Options) *Stream {
	if o.Current == nil {
		o.Current = h.source
	}
	if o.MaxRevisionBytes == 0 || o.MaxRevisionBytes > history.MaxAnswer {
		o.MaxRevisionBytes = history.MaxAnswer
	}
	if o.Room == nil {
		o.Room = unlimited{}
	}
	s := &Stream{
		hub: h, o: o, watchers: map[ID]*watcher{}, reporting: map[ID]*watcher{}, future: map[ID]*watcher{},
		orders: make(chan func(context.Context), queuedOrders), woken: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	if o.Interval > 0 {
		s.scheduleTick()
	}
	return s
}

// scheduleTick rounds the time of the next periodic progress down to a second, so that quiet streams share their wake-ups.
func (s *Stream) scheduleTick() {
	at := time.Now().Add(s.o.Interval).Truncate(min(s.o.Interval, time.Second))
	s.ticks = time.After(time.Until(at))
}

func (s *Stream) tick() {
	s.ticked = true
	s.scheduleTick()
}

// Close ends the stream's watches.
func (s *Stream) Close() {
	s.End(io.EOF)
	if s.feed != nil {
		for _, w := range s.watchers {
			s.feed.remove(w)
		}
		s.hub.leave(s, s.feed)
		s.hub.dismiss(s.o.holder(), len(s.watchers))
		s.feed = nil
	}
}

// End makes Next return err. Only the first call counts.
func (s *Stream) End(err error) {
	s.endOnce.Do(func() {
		s.err = err
		close(s.ended)
	})
}

// Finish makes Next return the events that the node has, then progress, and then io.EOF. A watch without Progress gets
// it only if its keys have not changed since a compaction, because its client could not resume otherwise.
func (s *Stream) Finish() {
	s.finishing.Store(true)
	s.wake()
}

func (s *Stream) wake() { signal(s.woken) }

// readyLocked has the next round serve a pending watch.
func (s *Stream) readyLocked(w *watcher) {
	s.ready = append(s.ready, w)
	s.wake()
}

// Add creates a watch, whose first notice is Created or Refused. It fails if the table's revision cannot be read.
func (s *Stream) Add(ctx context.Context, id ID, w Watch) error {
	now, err := s.current(ctx)
	if err != nil {
		return err
	}
	return s.order(ctx, func(ctx context.Context) { s.add(ctx, id, w, now) })
}

// Cancel ends a watch with the notice Cancelled. An unknown id has no effect.
func (s *Stream) Cancel(ctx context.Context, id ID) error {
	return s.order(ctx, func(context.Context) {
		if w := s.watchers[id]; w != nil {
			s.remove(w, Notice{Kind: Cancelled})
		}
	})
}

// RequestProgress asks for a StreamProgress notice that covers every write acknowledged before the call. One notice
// answers all waiting requests, and a stream without watches gives none.
func (s *Stream) RequestProgress(ctx context.Context) error {
	now, err := s.current(ctx)
	if err != nil {
		return err
	}
	return s.order(ctx, func(context.Context) {
		if len(s.watchers) > 0 {
			s.wanted = max(s.wanted, now.Revision)
		}
	})
}

// reading is an answer with the era of the hub in which it was given.
type reading struct {
	*history.Answer

	era uint64
}

// current returns the table's current revision and floor.
func (s *Stream) current(ctx context.Context) (*reading, error) {
	table := Table{Name: s.o.Table}
	era := s.hub.era.Load()
	if last := s.last.Load(); last != nil && last.era == era {
		table.ID = last.Table
	}
	a, err := s.o.Current(ctx, table, history.Poll{Confirm: true})
	if era != s.hub.era.Load() { // either cluster may have answered
		return s.current(ctx)
	}
	if err != nil {
		return nil, err
	}
	now := &reading{a, era}
	s.last.Store(now)
	return now, nil
}

// order has Next run f. Orders and their notices thus keep their sequence, and only Next touches the watches.
func (s *Stream) order(ctx context.Context, f func(context.Context)) error {
	select {
	case s.orders <- f:
		return nil
	case <-s.ended:
		return s.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *Stream) add(ctx context.Context, id ID, spec Watch, now *reading) {
	s.leaveOutdatedFeed()
	if err := s.hub.admit(s.o.holder()); err != nil {
		s.o.Meter.Refused(quota.Watches)
		s.outbox = append(s.outbox, Notice{Kind: Refused, Watch: id, Header: now.Header, Err: err})
		return
	}
	if s.feed == nil {
		s.feed = s.hub.join(ctx, s, now.Header, now.era)
	}
	resume := cmp.Or(spec.Start, now.Revision) // etcd's Go client resumes at the revision of the first notice
	spec.Start = cmp.Or(spec.Start, now.Revision+1)
	w := &watcher{Watch: spec, id: id, stream: s, next: spec.Start, resume: resume}
	s.watchers[id] = w
	if w.Progress {
		s.reporting[id] = w
	}
	if s.startsLater(w) {
		s.future[id] = w
	}
	s.feed.add(w)
	s.outbox = append(s.outbox, Notice{Kind: Created, Watch: id, Header: now.Header, Floor: now.Floor})
	if spec.Start < now.Floor {
		s.remove(w, Notice{Kind: Compacted, Floor: now.Floor})
	}
}

// remove ends a watch with its last notice.
func (s *Stream) remove(w *watcher, last Notice) {
	delete(s.watchers, w.id)
	delete(s.reporting, w.id)
	delete(s.future, w.id)
	s.hub.dismiss(s.o.holder(), 1)
	s.feed.remove(w)
	last.Watch = w.id
	last.Header = s.feed.header()
	s.outbox = append(s.outbox, last)
}

// leaveOutdatedFeed ends the watches from before a reset of the hub. The stream stays open for new ones.
func (s *Stream) leaveOutdatedFeed() {
	if s.feed == nil || !s.feed.outdated() {
		return
	}
	floor := s.feed.header().Revision + 1 // the true one is unknown, and 0 would not mean compacted
	for _, w := range s.watchers {
		s.remove(w, Notice{Kind: Compacted, Floor: floor})
	}
	s.hub.leave(s, s.feed)
	s.feed = nil
	s.ready = nil
	s.round = round{}
	s.wanted = 0
}

// Next waits for the next notice. After an error the stream has ended: with io.EOF after Finish, with an *api.Error
// if its table is gone or has no owner, or with the cause of ctx.
func (s *Stream) Next(ctx context.Context) (Notice, error) {
	for {
		s.leaveOutdatedFeed()
		if len(s.outbox) > 0 {
			n := s.outbox[0]
			s.outbox[0] = Notice{}
			s.outbox = s.outbox[1:]
			return n, nil
		}
		// Orders and steps take turns. Otherwise a flood of orders would starve the watches, and fill the ready list
		// with cancelled ones.
		orders := s.orders
		if s.ordered {
			orders = nil
		}
		select {
		case <-s.ended:
			return Notice{}, s.err
		case <-ctx.Done():
			return Notice{}, context.Cause(ctx)
		case f := <-orders:
			s.ordered = true
			f(ctx)
			continue
		default:
		}
		s.ordered = false
		if !s.step(ctx) {
			s.idle(ctx)
		}
	}
}

// idle waits until there may be something to do.
func (s *Stream) idle(ctx context.Context) {
	select {
	case f := <-s.orders:
		f(ctx)
	case <-s.ticks:
		s.tick()
	case <-s.woken:
	case <-s.ended:
	case <-ctx.Done():
	}
}
