package etcd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
	"tidal/node/kit/sleep"
)

const (
	// noWatch is the id in a refusal, and in progress for all watches of a stream.
	noWatch = -1
	// fragmentBytes is the size of events after which a response is split, if its watch allows that.
	fragmentBytes = api.DefaultRequestBytes
	// queuedRequests is the number of requests that may wait for an earlier one, before no more are read.
	queuedRequests = 64

	// etcd's reasons for refusing a watch.
	reasonEmptyRange  = "mvcc: watcher range is empty"
	reasonDuplicateID = "mvcc: duplicate watch ID provided on the WatchStream"
)

// watchState holds the settings of a watch's responses.
type watchState struct {
	id       int64 // as the client knows it
	fragment bool
	created  bool
	floor    int64 // the compacted revision at its start
}

// watchCall is a call of Watch. Its watches have ids of their own in the stream, because a client may use an id again
// right after it has asked to cancel that watch.
type watchCall struct {
	*call

	stream   *watch.Stream
	room     *answer.Reservation // of the events that the stream has returned
	answered chan struct{}       // capacity 1: the response to a create request was sent
	sending  sync.Mutex          // a refusal comes from the goroutine of the requests

	queue chan func(context.Context) error // requests that are executed in order

	// These describe the last request that was queued. Only obey uses them.
	queuedAt   time.Time
	executed   chan struct{}
	isProgress bool

	mu       sync.Mutex
	states   map[watch.ID]watchState
	ids      map[int64]watch.ID
	last     watch.ID
	nextAuto int64 // the lowest id that this call may assign
}

func serveWatch(ctx context.Context, c *call) error {
	room := c.s.o.Rows.Answers().Reserve(c.Holder())
	defer room.Release()
	stream, err := c.s.o.Rows.Watch(c.Caller, watch.Options{Interval: c.s.o.Progress, RequireOwner: c.requireLeader, Room: room})
	if err != nil {
		return err
	}
	defer stream.Close()
	w := &watchCall{call: c, stream: stream, room: room, answered: make(chan struct{}, 1), states: map[watch.ID]watchState{}, ids: map[int64]watch.ID{}}
	w.queue = make(chan func(context.Context) error, queuedRequests)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	helpers.Go(func() {
		if failed := w.obey(ctx); failed != nil {
			stream.End(failed)
		}
	})
	helpers.Go(func() { w.work(ctx) })
	helpers.Go(func() {
		select {
		case <-c.ending:
			stream.Finish()
		case <-ctx.Done():
		}
	})
	for {
		n, err := stream.Next(ctx)
		if errors.Is(err, io.EOF) {
			return errStopping
		}
		if err == nil {
			err = w.notify(ctx, &n)
		}
		if err != nil {
			return err
		}
	}
}

// obey reads the client's requests. The watches go on after the last one.
func (w *watchCall) obey(ctx context.Context) (err error) {
	defer close(w.queue)
	requests, ended := receiveAll[pb.WatchRequest](ctx, w.call)
	for err == nil {
		select {
		case req := <-requests:
			switch r := req.GetRequestUnion().(type) {
			case *pb.WatchRequest_CreateRequest:
				w.enqueue(ctx, w.creation(r.CreateRequest))
			case *pb.WatchRequest_CancelRequest:
				err = w.cancel(ctx, r.CancelRequest.GetWatchId())
			case *pb.WatchRequest_ProgressRequest:
				w.requestProgress(ctx)
			}
		case err = <-ended:
			return err
		case <-ctx.Done():
			return nil
		}
	}
	return err
}

// work executes the queued requests. They need the table's revision, so they wait while it has no owner.
func (w *watchCall) work(ctx context.Context) {
	for request := range w.queue {
		if err := request(ctx); err != nil {
			w.stream.End(err)
			return
		}
	}
}

func (w *watchCall) enqueue(ctx context.Context, run func(context.Context) error) {
	executed := make(chan struct{})
	w.queuedAt = time.Now()
	w.executed = executed
	w.isProgress = false
	request := func(ctx context.Context) error {
		defer close(executed)
		return w.persist(ctx, nil, run)
	}
	select {
	case w.queue <- request:
	case <-ctx.Done():
	}
}

func (w *watchCall) requestProgress(ctx context.Context) {
	if w.isProgress && len(w.queue) > 0 { // that request has not begun, so its answer covers this one
		return
	}
	w.enqueue(ctx, w.stream.RequestProgress)
	w.isProgress = true
}

// creation checks a create request, and returns the function that answers it.
func (w *watchCall) creation(req *pb.WatchCreateRequest) func(context.Context) error {
	refusal := func(reason string) func(context.Context) error {
		return func(ctx context.Context) error { return w.refuse(ctx, reason) }
	}
	spec := watchOf(req)
	switch {
	case spec.Start < 0:
		return refusal(rpctypes.ErrCompacted.Error())
	case spec.Span.To != "" && len(req.GetRangeEnd()) > 0 && bytes.Compare(req.GetRangeEnd(), req.GetKey()) <= 0:
		return refusal(reasonEmptyRange)
	}
	id, ok := w.register(req)
	if !ok {
		return refusal(reasonDuplicateID)
	}
	return func(ctx context.Context) error { return w.create(ctx, id, spec) }
}

// create returns once the request is answered: clients match the answers to their requests by order.
func (w *watchCall) create(ctx context.Context, id watch.ID, spec watch.Watch) error {
	err := w.stream.Add(ctx, id, spec)
	// A watch that resumes has seen the table before, so the table is lost and not new. A final error
	// would end the watch for good. Once the table is restored it gets "compacted", and reads again.
	if api.CodeOf(err) == api.CodeTableNotFound && spec.Start > 1 {
		return watchAwaitsRestore(w.Table)
	}
	if err != nil {
		return err
	}
	select {
	case <-w.answered:
	case <-ctx.Done():
	}
	return nil
}

// watchAwaitsRestore returns an error after which etcd's clients try the watch again.
func watchAwaitsRestore(table string) error {
	return &api.Error{Code: api.CodeNotReady, Message: "the table " + table + " is gone, and the watch waits for its restore"}
}

func watchOf(req *pb.WatchCreateRequest) watch.Watch {
	key := shorten(req.GetKey())
	if len(key) == 0 {
		key = []byte{0} // the lowest key
	}
	spec := watch.Watch{
		Span: spanOf(key, shorten(req.GetRangeEnd())), Start: req.GetStartRevision(), Previous: req.GetPrevKv(), Progress: req.GetProgressNotify(),
	}
	for _, filter := range req.GetFilters() {
		spec.NoPuts = spec.NoPuts || filter == pb.WatchCreateRequest_NOPUT
		spec.NoDeletes = spec.NoDeletes || filter == pb.WatchCreateRequest_NODELETE
	}
	return spec
}

// shorten bounds the memory of a watch. No row has a longer key, so the bound selects the same rows.
func shorten(bound []byte) []byte { return bound[:min(len(bound), api.MaxHistoryKey+1)] }

// register gives a watch its ids. It returns false if the one that the client asks for is taken.
func (w *watchCall) register(req *pb.WatchCreateRequest) (watch.ID, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	id := req.GetWatchId()
	if id == 0 {
		for w.ids[w.nextAuto] != 0 {
			w.nextAuto++
		}
		id = w.nextAuto
		w.nextAuto++
	}
	if w.ids[id] != 0 {
		return 0, false
	}
	w.last++
	w.ids[id] = w.last
	w.states[w.last] = watchState{id: id, fragment: req.GetFragment()}
	return w.last, true
}

func (w *watchCall) refuse(ctx context.Context, reason string) error {
	a, err := w.s.o.Rows.CurrentRevision(ctx, w.Caller)
	if err != nil {
		return err
	}
	return w.respond(ctx, &pb.WatchResponse{Header: w.s.header(a.Header), WatchId: noWatch, Created: true, Canceled: true, CancelReason: reason})
}

// cancel needs no owner, so it passes the requests that wait for one, except the creation of its own watch.
func (w *watchCall) cancel(ctx context.Context, id int64) error {
	w.mu.Lock()
	own := w.ids[id]
	created := w.states[own].created
	delete(w.ids, id)
	w.mu.Unlock()
	if own != 0 && !created {
		w.enqueue(ctx, func(ctx context.Context) error { return w.stream.Cancel(ctx, own) })
		return nil
	}
	sleep.OrWake(ctx, time.Until(w.queuedAt.Add(orderWait)), w.executed)
	return w.stream.Cancel(ctx, own)
}

// stateOf returns the state of a notice's watch, and forgets the watch after its last notice.
func (w *watchCall) stateOf(n *watch.Notice) watchState {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := w.states[n.Watch]
	if n.Kind == watch.Created {
		state.created = true
		state.floor = n.Floor
		w.states[n.Watch] = state
	}
	if n.Kind == watch.Cancelled || n.Kind == watch.Compacted || n.Kind == watch.Refused {
		delete(w.states, n.Watch)
		if w.ids[state.id] == n.Watch {
			delete(w.ids, state.id)
		}
	}
	return state
}

// notify sends the response for a notice.
func (w *watchCall) notify(ctx context.Context, n *watch.Notice) error {
	state := w.stateOf(n)
	resp := &pb.WatchResponse{Header: w.s.header(n.Header), WatchId: state.id}
	switch n.Kind {
	case watch.Events:
		return w.sendEvents(ctx, resp.GetHeader(), state, n.Events)
	case watch.Created:
		resp.Created = true
	case watch.Refused:
		resp.WatchId = noWatch
		resp.Created = true
		resp.Canceled = true
		_, record := w.track(ctx, time.Now())
		record.End(refusalIn(n.Err))
	case watch.Cancelled:
		resp.Canceled = true
	case watch.Compacted:
		resp.Canceled = true
		resp.CompactRevision = n.Floor
	case watch.StreamProgress:
		resp.WatchId = noWatch
	case watch.Progress:
	}
	if n.Err != nil {
		resp.CancelReason = describe(api.AsError(n.Err))
	}
	err := w.respond(ctx, resp)
	if resp.GetCreated() {
		w.answered <- struct{}{}
	}
	return err
}

// sendEvents sends events in one response, or in fragments that the client joins.
func (w *watchCall) sendEvents(ctx context.Context, h *pb.ResponseHeader, state watchState, events []history.Event) error {
	w.sending.Lock()
	defer w.sending.Unlock()
	w.room.Encode(ctx, w.room.Bytes())
	resp := &pb.WatchResponse{Header: h, WatchId: state.id}
	size := 0
	for i := range events {
		e := events[i]
		if e.Row.Modified <= state.floor {
			e.Previous = nil // etcd has discarded it, and Kubernetes' tests require that
		}
		size += e.Size()
		if state.fragment && size > fragmentBytes && len(resp.GetEvents()) > 0 {
			resp.Fragment = true
			w.room.SendTo(w.client.Receiver()) // it stays, for the events of the later fragments
			if err := w.reply(ctx, resp, nil); err != nil {
				return err
			}
			w.room.Encode(ctx, fragmentBytes)
			resp = &pb.WatchResponse{Header: h, WatchId: state.id}
			size = e.Size()
		}
		resp.Events = append(resp.Events, event(&e))
	}
	return w.reply(ctx, resp, w.room)
}

func (w *watchCall) respond(ctx context.Context, resp *pb.WatchResponse) error {
	w.sending.Lock()
	defer w.sending.Unlock()
	return w.reply(ctx, resp, nil)
}
