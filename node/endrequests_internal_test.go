package node

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/internal/disk/datadir"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/requests"
)

// stuck answers requests for the key "first"; all others wait until they are cut off.
type stuck struct{ kv.Router }

// Do implements kv.Router.
func (stuck) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	if req.Key == "first" {
		return &api.Response{Found: true, Version: api.Version{Table: 2, Index: 1}}, nil
	}
	<-ctx.Done()
	return nil, context.Cause(ctx)
}

// front is a node that has only the part which answers clients, in a bubble of virtual time.
// Its connections stay in memory.
type front struct {
	*node

	t     *testing.T
	web   *http.Server
	run   context.Context //nolint:containedctx // the node's own
	stop  context.CancelCauseFunc
	conns chan net.Conn // to be accepted
	shut  chan struct{}
}

// Accept implements net.Listener.
func (f *front) Accept() (net.Conn, error) {
	select {
	case conn := <-f.conns:
		return conn, nil
	case <-f.shut:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (f *front) Close() error { close(f.shut); return nil }

// Addr implements net.Listener.
func (f *front) Addr() net.Addr { return &net.UnixAddr{Name: "front"} }

func newFront(t *testing.T) *front {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	f := &front{t: t, conns: make(chan net.Conn), shut: make(chan struct{}), node: &node{log: log, identity: identity.Identity{Incarnation: api.Incarnation{Node: "a", Start: 6}}}}
	f.o.Config.Node.Data = t.TempDir()
	f.requests = requests.New(f.identity.Incarnation, f.o.Config.Node.Data, log)
	var err error
	if f.lock, err = datadir.Acquire(f.o.Config.Node.Data, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.lock.Close() })
	f.server = server.New(server.Options{
		Node: "a", Log: log,
		Rows:     kv.New(kv.Options{Router: stuck{}, Level: func() uint64 { return 1 }, NewID: newRequestID, Report: f.requests.Count}),
		Identify: func(*tls.ConnectionState) (api.Principal, error) { return api.Principal{Role: api.RoleAdmin}, nil },
	})
	f.web = f.server.HTTPServer()
	f.run, f.stop = context.WithCancelCause(t.Context())
	f.setBaseContext(f.run, f.web)
	go func() { _ = f.web.Serve(f) }() // ends with web
	return f
}

// inFlight waits for a number of requests to be in flight.
func (f *front) inFlight(want int) {
	f.t.Helper()
	got := 0
	f.await(f.t.Context(), 10*time.Second, func(time.Duration) bool {
		got, _ = f.server.Activity()
		return got == want
	})
	if got != want {
		f.t.Fatalf("%d requests are in flight, want %d", got, want)
	}
}

// dial returns a connection on which a request was sent, and so many answers have come.
func (f *front) dial(text string, answers int) net.Conn {
	f.t.Helper()
	conn, there := net.Pipe()
	f.t.Cleanup(func() { _ = conn.Close() })
	f.conns <- there
	_, _ = io.WriteString(conn, text)
	r := bufio.NewReader(conn)
	for range answers {
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			f.t.Fatal(err)
		}
		_ = resp.Body.Close()
	}
	go func() { _, _ = io.Copy(io.Discard, r) }() // ends with the connection
	return conn
}

// lane asks for a row over a lane.
func (f *front) lane() {
	_, _ = io.WriteString(f.dial(askFirst, 1), askStuck)
}

// stream asks for a row over a stream.
func (f *front) stream() {
	conn := f.dial("GET /v1/stream HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: "+wire.ClientProtocol+"\r\n\r\n", 1)
	q := wire.ClientRequest{Request: api.Request{Op: api.OpGet, Table: "t", Key: "k"}}
	c := wire.Call{ID: 1, Method: wire.ClientRow, Payload: wire.AppendClientRequest(nil, &q)}
	_, _ = conn.Write(wire.AppendFrame(nil, wire.FrameCall, wire.AppendCall(nil, c)))
}

// left returns the counts saved for the next run.
func (f *front) left() map[api.Code]uint64 {
	f.t.Helper()
	f.requests.Save(time.Time{}, requests.Closings{})
	next := f.identity.Incarnation
	next.Start++
	counter := requests.New(next, f.o.Config.Node.Data, f.log)
	counter.Load(func() (abandoned, dropped uint64) { return 0, 0 })
	before := counter.Report().Before
	if before == nil {
		f.t.Fatal("the next run finds no counts")
	}
	return before.Total.Refused
}

const (
	askFirst = "GET /v1/tables/t/rows/first HTTP/1.1\r\nHost: a\r\n\r\n"
	askStuck = "GET /v1/tables/t/rows/k HTTP/1.1\r\nHost: a\r\n\r\n"
	askHalf  = "PUT /v1/tables/t/rows/k HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhalf"
)

// The saved counts list each request cut off by a graceful or immediate stop as
// refused, once. Requests abandoned by clients do not count.
func TestSavedCountsListCutRequestsAsRefused(t *testing.T) {
	for _, atOnce := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFront(t)
			gone := f.dial(askStuck, 0)
			f.inFlight(1)
			_ = gone.Close()
			f.inFlight(0)

			f.dial(askStuck, 0)
			f.dial(askHalf, 0)
			f.lane()
			f.stream()
			f.inFlight(4)

			end, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if atOnce {
				f.stop(errDone)
			}
			began := time.Now()
			f.endRequests(end, f.run, f.web)
			if took := time.Since(began); took > time.Second {
				t.Errorf("at once %t: it took %s", atOnce, took)
			}
			if diff := cmp.Diff(map[api.Code]uint64{"cut": 4}, f.left()); diff != "" {
				t.Errorf("at once %t: %s", atOnce, diff)
			}
		})
	}
}

func TestRequestAnsweredAtLastMomentIsNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFront(t)
		for range 20 {
			f.dial(askFirst, 0)
		}
		f.endRequests(t.Context(), f.run, f.web)
		if refused := f.left(); len(refused) > 0 {
			t.Errorf("%v", refused)
		}
	})
}
