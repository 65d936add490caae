package server_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// hijackHook is a ResponseWriter that runs a hook during Hijack.
type hijackHook struct {
	*httptest.ResponseRecorder

	conn net.Conn
	just func()
}

// Hijack implements http.Hijacker.
func (w *hijackHook) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.just()
	return w.conn, bufio.NewReadWriter(bufio.NewReader(w.conn), bufio.NewWriter(w.conn)), nil
}

// A stream that opens just as draining begins gets FrameRenew after the
// upgrade response.
func TestStreamOpenedDuringDrainGetsRenewFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		here, there := net.Pipe()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/stream", http.NoBody)
		r.Header.Set("Upgrade", wire.ClientProtocol)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			g.Handler().ServeHTTP(&hijackHook{ResponseRecorder: httptest.NewRecorder(), conn: there, just: g.Draining}, r)
		}()
		br := bufio.NewReader(here)
		resp, err := http.ReadResponse(br, nil)
		if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("%v, %v", resp, err)
		}
		_ = resp.Body.Close()
		(&streamClient{t: t, conn: here, br: br}).renewed()
		_ = here.Close()
		<-ended
	})
}

// Draining does not block on a slow client, which still gets its replies.
func TestDrainDoesNotBlockOnSlowStreamClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		dial := g.many(t, nil)
		var all []*streamClient
		for range 3 {
			conn, br := dial()
			all = append(all, openStream(t, conn, br))
		}
		synctest.Wait()
		start := time.Now()
		g.Draining()
		if took := time.Since(start); took != 0 {
			t.Errorf("it waited for %s", took)
		}
		synctest.Wait()
		for _, s := range all {
			s.send(rowReq(api.OpPut), 0)
		}
		synctest.Wait()
		ended := make(chan struct{})
		go func() {
			g.EndStreams(t.Context())
			close(ended)
		}()
		<-time.After(5 * time.Second)
		for _, s := range all {
			s.renewed()
			if r := s.reply(); r.ID != 1 || r.Err != nil {
				t.Errorf("%+v", r)
			}
		}
		<-ended
	})
}

// A call aborted by a shutdown gets no reply, so that the client retries
// elsewhere.
func TestStreamCallAbortedByShutdownGetsNoReply(t *testing.T) {
	for range 20 { // the close races with the forbidden replies
		synctest.Test(t, cutShort)
	}
}

func cutShort(t *testing.T) {
	const calls = 300
	g := newFixture(t)
	g.block, g.entered = make(chan struct{}), make(chan struct{}, calls)
	conn, br := g.many(t, nil)()
	s := openStream(t, conn, br)
	for range calls {
		s.send(rowReq(api.OpPut), 0)
	}
	for range calls {
		<-g.entered
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	go g.EndStreams(ctx)
	if kind, payload, err := wire.ReadFrame(br, wire.MaxFrame); !errors.Is(err, io.EOF) {
		t.Errorf("a frame of kind %d with %q, %v", kind, payload, err)
	}
	synctest.Wait()
	for _, e := range g.events() {
		if e.Route != "/v1/stream" && (e.Status != 499 || e.Code != "") {
			t.Fatalf("counted: %+v", e)
		}
	}
}

// Replies hold their room until they are read or dropped. Their queue time is not part of a call's latency.
func TestQueuedRepliesHoldRoomAndStopFurtherCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		g.resp.Value = make([]byte, api.MaxValue)
		dial := g.many(t, nil)
		conn, br := dial()
		s := openStream(t, conn, br)
		go func() {
			for range 10 {
				s.send(rowReq(api.OpGet), 0)
				<-time.After(time.Millisecond)
			}
		}()
		<-time.After(time.Second)
		if n := g.Answers().Bytes; n < 2*api.MaxValue || n > 3*api.MaxValue {
			t.Errorf("the replies hold %d bytes", n)
		}
		for range 10 {
			if r := s.reply(); r.Err != nil {
				t.Errorf("call %d: %v", r.ID, r.Err)
			}
		}
		<-time.After(time.Second)
		if n := g.Bodies(); n != 0 {
			t.Errorf("%d bytes are held after all was read", n)
		}
		for _, e := range g.events() {
			if e.Route == "/v1/tables/{table}/rows/{key}" && e.Took != 0 {
				t.Errorf("a call took %s: %+v", e.Took, e)
			}
		}
		for range 2 {
			s.send(rowReq(api.OpGet), 0)
			synctest.Wait()
		}
		_ = conn.Close()
		synctest.Wait()
		if n := g.Bodies(); n != 0 {
			t.Errorf("%d bytes are held after the client left", n)
		}
	})
}

func TestStreamWithManyUnreadSmallRepliesIsClosedOnlyBeyondTheirLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		g.role = api.RoleWriter
		g.TakeBacklog(api.Principal{Name: "other"}, 48<<20-300<<10)
		g.resp.Value = make([]byte, 4000)
		dial := g.many(t, nil)
		for range 2 {
			conn, br := dial()
			s := openStream(t, conn, br)
			for i, open := 0, g.Connections(); i < 50 && g.Connections() == open; i++ {
				s.send(rowReq(api.OpGet), 0)
				synctest.Wait()
			}
		}
		synctest.Wait()
		if g.Connections() != 1 || g.Bodies() < 200_000 || g.Bodies() > 300<<10 {
			t.Errorf("%d connections hold %d bytes", g.Connections(), g.Bodies())
		}
	})
}

// A stream releases large write buffers, because many streams may be idle.
func TestStreamReleasesLargeWriteBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		g.resp.Value = make([]byte, 500_000)
		conn, br := g.many(t, nil)()
		s := openStream(t, conn, br)
		for range 4 {
			s.send(rowReq(api.OpGet), 0)
		}
		for range 4 {
			s.reply()
		}
		synctest.Wait()
		if kept := g.Kept(); kept > 128<<10 {
			t.Errorf("%d bytes are kept", kept)
		}
	})
}
