package client_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/format/wire"
)

// streamNode is a scripted node that accepts streams.
type streamNode struct {
	*node
	name string
	row  func(s *served, id uint64, q *wire.ClientRequest)
	none atomic.Bool // refuse streams
	mu   struct {
		sync.Mutex
		streams []*served
		rows    int
	}
}

// served is the node's end of a stream.
type served struct {
	conn net.Conn
	mu   sync.Mutex
}

func (s *served) write(kind wire.FrameKind, payload []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = s.conn.Write(wire.AppendFrame(nil, kind, payload))
}

func (s *served) serve(id uint64, owner string) {
	resp := wire.ClientResponse{Response: api.Response{Found: true, Version: api.Version{Table: 2, Index: 12}, Owner: owner, Value: []byte("v"), Size: 1}, Position: api.Position{Table: 2, Index: 13}}
	s.write(wire.FrameReply, wire.AppendReply(nil, wire.Reply{ID: id, Payload: wire.AppendClientResponse(nil, &resp)}))
}

func (s *served) refuse(id uint64, e *api.Error) {
	s.write(wire.FrameReply, wire.AppendReply(nil, wire.Reply{ID: id, Err: e}))
}

// newStreamNode starts a node on loopback that names owner in every response.
func newStreamNode(t *testing.T, name, owner string) *streamNode {
	t.Helper()
	return (*network)(nil).streamNode(t, name, owner)
}

// streamNode is newStreamNode in the network.
func (w *network) streamNode(t *testing.T, name, owner string) *streamNode {
	t.Helper()
	n := &streamNode{name: name}
	n.row = func(s *served, id uint64, _ *wire.ClientRequest) { s.serve(id, owner) }
	n.node = w.node(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		w.Header().Set(api.HeaderNode, name)
		switch {
		case r.URL.Path != "/v1/stream":
			w.Header().Set("ETag", `"2-99"`)
			w.Header().Set(api.HeaderOwner, owner)
		case n.none.Load():
			problem(w, api.CodeNotReady)
		default:
			n.stream(w)
		}
	})
	t.Cleanup(func() {
		for _, s := range n.streams() {
			_ = s.conn.Close()
		}
	})
	return n
}

func (n *streamNode) streams() []*served {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.mu.streams)
}

// rows returns how many requests came on streams.
func (n *streamNode) rows() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.rows
}

func (n *streamNode) stream(w http.ResponseWriter) {
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\nTidal-Node: %s\r\n\r\n", wire.ClientProtocol, n.name)
	s := &served{conn: conn}
	n.mu.Lock()
	n.mu.streams = append(n.mu.streams, s)
	n.mu.Unlock()
	go n.read(s, rw.Reader)
}

func (n *streamNode) read(s *served, br *bufio.Reader) {
	for {
		kind, payload, err := wire.ReadFrame(br, wire.MaxFrame)
		if err != nil {
			return
		}
		if kind != wire.FrameCall {
			continue // ignore pings, like a dead node
		}
		c, err := wire.DecodeCall(payload)
		if err != nil {
			return
		}
		q, err := wire.DecodeClientRequest(c.Payload)
		if err != nil {
			return
		}
		n.mu.Lock()
		n.mu.rows++
		n.mu.Unlock()
		n.row(s, c.ID, q)
	}
}

func streamClient(t *testing.T, o client.Options, nodes ...*streamNode) *client.Client {
	t.Helper()
	return (*network)(nil).streamClient(t, o, nodes...)
}

// streamClient returns a client of these nodes that uses streams.
func (w *network) streamClient(t *testing.T, o client.Options, nodes ...*streamNode) *client.Client {
	t.Helper()
	o.Streams = true
	for _, n := range nodes {
		o.Endpoints = append(o.Endpoints, n.URL)
	}
	return w.client(t, o)
}

// eventually calls f until it returns true.
func eventually(t *testing.T, what string, f func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); !f(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatal(what)
		}
	}
}

func put(t *testing.T, c *client.Client, table string) {
	t.Helper()
	if _, err := c.Put(t.Context(), table, "k", []byte("v"), client.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
}

// This test checks concurrent requests and responses on one connection.
func TestStreamCarriesConcurrentRequests(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	var mu sync.Mutex
	var last *wire.ClientRequest
	n.row = func(s *served, id uint64, q *wire.ClientRequest) {
		mu.Lock()
		last = q
		mu.Unlock()
		if q.Key == "none" {
			resp := wire.ClientResponse{Response: api.Response{Owner: "a"}}
			s.write(wire.FrameReply, wire.AppendReply(nil, wire.Reply{ID: id, Payload: wire.AppendClientResponse(nil, &resp)}))
			return
		}
		s.serve(id, "a")
	}
	c := streamClient(t, client.Options{}, n)
	row, err := c.Get(t.Context(), "t", "k", client.ReadOptions{})
	at := api.Position{Table: 2, Index: 13}
	if err != nil || string(row.Value) != "v" || row.Size != 1 || row.Node != "a" || row.Owner != "a" || row.Version.Index != 12 || row.Position != at {
		t.Errorf("%+v, %v", row, err)
	}
	if _, err = c.Get(t.Context(), "t", "none", client.ReadOptions{}); api.CodeOf(err) != api.CodeRowNotFound {
		t.Errorf("of a row that is not there: %v", err)
	}
	o := client.WriteOptions{IfMatch: []api.Version{{Table: 2, Index: 7}}, Key: "one", Position: at}
	v, err := c.Put(t.Context(), "t", "k", []byte("v"), o)
	if err != nil || v.Index != 12 || last.Op != api.OpPut || string(last.Value) != "v" || last.Idem != "one" || last.Born != at || last.IfMatch[0].Index != 7 {
		t.Errorf("%v, %v, sent %+v", v, err, last)
	}
	if err = c.Delete(t.Context(), "t", "k", client.WriteOptions{IfExists: true}); err != nil || last.Op != api.OpDelete || !last.IfExists || len(last.Idem) < 16 {
		t.Errorf("%v, sent %+v", err, last)
	}
	b, err := c.Batch(t.Context(), "t", []api.Change{{Key: "a", Value: []byte("1")}, {Key: "b", Delete: true}}, client.BatchOptions{Key: "two"})
	if err != nil || b.Index != 12 || last.Op != api.OpBatch || last.Idem != "two" || string(last.Value) != "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"delete\":true}\n" {
		t.Errorf("%v, %v, sent %+v", b, err, last)
	}
	if _, err = c.Head(t.Context(), "t", "k", client.ReadOptions{Local: true}); err != nil || !last.Local || last.Op != api.OpHead {
		t.Errorf("%v, sent %+v", err, last)
	}
	// An oversized request goes over HTTP.
	if _, err = c.Put(t.Context(), "t", string(make([]byte, 1025)), nil, client.WriteOptions{}); err != nil {
		t.Error(err) // the fake takes it over HTTP
	}

	held := make(chan uint64, 50)
	n.row = func(_ *served, id uint64, _ *wire.ClientRequest) { held <- id }
	var wg sync.WaitGroup
	for range 50 {
		wg.Go(func() { put(t, c, "t") })
	}
	ids := make([]uint64, 0, 50)
	for range 50 {
		ids = append(ids, <-held)
	}
	slices.Reverse(ids)
	for _, id := range ids {
		n.streams()[0].serve(id, "a")
	}
	wg.Wait()
	if len(n.streams()) != 1 {
		t.Errorf("%d streams", len(n.streams()))
	}
	last2 := n.asked()
	if len(last2) != 2 { // the upgrade and the oversized request
		t.Errorf("over HTTP: %d requests", len(last2))
	}
}

// Requests go to the known owner, even if it is not among the endpoints.
func TestStreamGoesToOwnerOutsideEndpoints(t *testing.T) {
	a, b, c := newStreamNode(t, "a", "c"), newStreamNode(t, "b", "c"), newStreamNode(t, "c", "c")
	for _, n := range []*streamNode{a, c} {
		answer := n.Config.Handler
		n.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/cluster/status/local" {
				answer.ServeHTTP(w, r)
				return
			}
			if err := json.NewEncoder(w).Encode(api.LocalStatus{Node: n.name, Incarnation: incarnation(n.name), ClusterID: api.ClusterID{1}, Ready: true, Members: []string{a.URL, c.URL}}); err != nil {
				t.Log(err)
			}
		})
	}
	b.none.Store(true)
	cl := streamClient(t, client.Options{}, a, b)
	eventually(t, "requests do not reach the owner", func() bool {
		put(t, cl, "t")
		return c.rows() > 0
	})
	before := a.rows()
	for range 10 {
		put(t, cl, "t")
	}
	if a.rows() != before || len(c.streams()) != 1 {
		t.Errorf("%d more requests were forwarded, with %d streams to the owner", a.rows()-before, len(c.streams()))
	}
	// The response names a new owner.
	c.row = func(s *served, id uint64, _ *wire.ClientRequest) { s.serve(id, "a") }
	a.row = c.row
	put(t, cl, "t")
	put(t, cl, "t")
	if a.rows() != before+1 {
		t.Errorf("%d requests went to the new owner", a.rows()-before)
	}
	// If the owner dies, other nodes are used.
	c.row = func(s *served, _ uint64, _ *wire.ClientRequest) { _ = s.conn.Close() }
	a.row = func(s *served, id uint64, _ *wire.ClientRequest) { s.serve(id, "c") }
	put(t, cl, "t")
	put(t, cl, "t")
	if got := a.rows() - before - 1; got != 2 {
		t.Errorf("%d requests went to the live node", got)
	}
}

// A request is sent again exactly where its outcome allows that,
// with the same key.
func TestStreamResendsOnlyWhereOutcomeAllows(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	var mu sync.Mutex
	var keys []string
	var first func(s *served, id uint64)
	n.row = func(s *served, id uint64, q *wire.ClientRequest) {
		mu.Lock()
		defer mu.Unlock()
		keys = append(keys, q.Idem)
		if len(keys) == 1 {
			first(s, id)
			return
		}
		s.serve(id, "a")
	}
	cut := func(s *served, _ uint64) { _ = s.conn.Close() }
	refusing := func(code api.Code) func(*served, uint64) {
		return func(s *served, id uint64) {
			s.refuse(id, &api.Error{Code: code, Message: "for the test", RetryAfter: time.Millisecond})
		}
	}
	for name, tt := range map[string]struct {
		first func(*served, uint64)
		once  bool
		sent  int
		code  api.Code
	}{
		"the stream breaks":              {cut, false, 2, ""},
		"nothing was done":               {refusing(api.CodeTooMany), false, 2, ""},
		"the outcome is unknown":         {refusing(api.CodeOutcomeUnknown), false, 2, ""},
		"it is decided":                  {refusing(api.CodePreconditionFailed), false, 1, api.CodePreconditionFailed},
		"the stream breaks, and once":    {cut, true, 1, api.CodeOutcomeUnknown},
		"nothing was done, and once":     {refusing(api.CodeTooMany), true, 1, api.CodeTooMany},
		"an internal error is not again": {refusing(api.CodeInternal), false, 1, api.CodeInternal},
	} {
		t.Run(name, func(t *testing.T) {
			mu.Lock()
			keys, first = nil, tt.first
			mu.Unlock()
			before := len(n.asked())
			c := streamClient(t, client.Options{Once: tt.once}, n)
			_, err := c.Put(t.Context(), "t", "k", nil, client.WriteOptions{})
			mu.Lock()
			defer mu.Unlock()
			for _, r := range n.asked()[before:] {
				if r.method == http.MethodPut { // after a stream that broke it goes over HTTP
					keys = append(keys, r.header.Get(api.HeaderIdempotency))
				}
			}
			if api.CodeOf(err) != tt.code || len(keys) != tt.sent {
				t.Errorf("%v, sent %d times", err, len(keys))
			}
			if (tt.sent == 2 && (keys[0] != keys[1] || keys[0] == "")) || (tt.once && keys[0] != "") {
				t.Errorf("keys %q", keys)
			}
		})
	}
}

func TestStreamFallsBackToHTTP(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	n.none.Store(true)
	c := streamClient(t, client.Options{}, n)
	for range 5 {
		if v, err := c.Put(t.Context(), "t", "k", nil, client.WriteOptions{}); err != nil || v.Index != 0x99 {
			t.Errorf("%v, %v", v, err)
		}
	}
	upgrades := 0
	for _, r := range n.asked() {
		if r.path == "/v1/stream" {
			upgrades++
		}
	}
	if upgrades != 1 {
		t.Errorf("%d attempts to get a stream within a moment", upgrades)
	}
}

// A request that was sent on a stream which broke, and was then refused
// over HTTP, may have been done.
func TestBrokenStreamKeepsOutcomeUnknown(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		doubt := w.streamNode(t, "b", "b")
		doubt.row = func(s *served, _ uint64, _ *wire.ClientRequest) {
			doubt.none.Store(true)
			_ = s.conn.Close()
		}
		doubt.Config.Handler = func(inner http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPut {
					problem(w, api.CodeTooMany)
					return
				}
				inner.ServeHTTP(w, r)
			})
		}(doubt.Config.Handler)
		c := w.streamClient(t, client.Options{Timeout: 500 * time.Millisecond}, doubt)
		if _, err := c.Put(t.Context(), "t", "k", nil, client.WriteOptions{}); api.CodeOf(err) != api.CodeOutcomeUnknown {
			t.Error(err)
		}
	})
}

// A renew frame drains the stream: pending calls complete, and new calls avoid it.
func TestRenewFrameDrainsStream(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	c := streamClient(t, client.Options{}, n)
	put(t, c, "t")
	held := make(chan uint64, 1)
	serve := n.row
	n.row = func(s *served, id uint64, q *wire.ClientRequest) {
		if q.Key == "held" {
			held <- id
			return
		}
		serve(s, id, q)
	}
	answered := make(chan error, 1)
	go func() {
		_, err := c.Put(t.Context(), "t", "held", nil, client.WriteOptions{})
		answered <- err
	}()
	id := <-held
	old := n.streams()[0]
	old.write(wire.FrameRenew, nil)
	eventually(t, "no other stream was asked for", func() bool {
		put(t, c, "t")
		return len(n.streams()) == 2
	})
	old.serve(id, "a")
	if err := <-answered; err != nil {
		t.Error(err)
	}
	if _, err := old.conn.Read(make([]byte, 1)); err == nil {
		t.Error("the old stream is still open")
	}
}

func TestSilentStreamIsRetriedAtAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		frozen, lives := w.streamNode(t, "a", "a"), w.streamNode(t, "b", "a")
		frozen.row = func(*served, uint64, *wire.ClientRequest) {}
		c := w.streamClient(t, client.Options{}, frozen, lives)
		start := time.Now()
		eventually(t, "the owner is not asked", func() bool {
			put(t, c, "t")
			return frozen.rows() > 0
		})
		if took := time.Since(start); took < 2*time.Second || took > 4*time.Second || frozen.rows() != 1 {
			t.Errorf("it took %s, the silent node was asked %d times", took, frozen.rows())
		}
	})
}

func TestNewCertificateReplacesStream(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	var mu sync.Mutex
	serial := uint64(1)
	c := streamClient(t, client.Options{Renewed: func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		return serial
	}}, n)
	put(t, c, "t")
	put(t, c, "t")
	mu.Lock()
	serial++
	mu.Unlock()
	put(t, c, "t")
	if len(n.streams()) != 2 {
		t.Errorf("%d streams", len(n.streams()))
	}
}

func TestCloseStopsAllStreams(t *testing.T) {
	n := newStreamNode(t, "a", "a")
	n.row = func(*served, uint64, *wire.ClientRequest) {}
	c := streamClient(t, client.Options{Once: true}, n)
	ended := make(chan error, 1)
	go func() {
		_, err := c.Get(t.Context(), "t", "k", client.ReadOptions{})
		ended <- err
	}()
	eventually(t, "the call did not arrive", func() bool { return n.rows() == 1 })
	c.Close()
	if err := <-ended; err == nil || !errors.Is(err, client.ErrUnreachable) {
		t.Errorf("%v", err)
	}
}

func TestStreamCallMeetsDeadlineIfNodeStopsReading(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		n := w.streamNode(t, "a", "a")
		c := w.streamClient(t, client.Options{}, n)
		put(t, c, "t")
		stuck := make(chan struct{})
		defer close(stuck)
		n.row = func(*served, uint64, *wire.ClientRequest) { <-stuck } // it reads no more
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				defer cancel()
				start := time.Now()
				if _, err := c.Put(ctx, "t", "k", make([]byte, api.MaxValue), client.WriteOptions{}); err == nil {
					t.Error("a write that no node has read succeeded")
				}
				if took := time.Since(start); took != 300*time.Millisecond {
					t.Errorf("a call with a time of 300 ms took %s", took)
				}
			})
		}
		wg.Wait()
	})
}
