package server_test

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/quota"
)

const permitsOfLargestValue = 6

// stuckTable is a server whose large writes do not end.
type stuckTable struct {
	*fixture

	dial func() (net.Conn, *bufio.Reader)
}

// newStuckTable has a number of the largest puts in progress or waiting.
func newStuckTable(t *testing.T, puts int) stuckTable {
	t.Helper()
	g := newFixture(t)
	g.block, g.entered = make(chan struct{}), make(chan struct{}, 100)
	s := stuckTable{g, g.many(t, nil)}
	for range puts {
		s.put(fmt.Sprintf("Content-Length: %d\r\n\r\n%s", api.MaxValue, make([]byte, api.MaxValue)))
	}
	return s
}

// put sends the rest of a request in the background, and returns once the server reads no more.
func (s stuckTable) put(rest string) *bufio.Reader {
	conn, r := s.dial()
	go func() { _, _ = io.WriteString(conn, "PUT "+rowK+" HTTP/1.1\r\nHost: a\r\n"+rest) }()
	synctest.Wait()
	return r
}

func TestLargeBodiesStayInTheirClientsUntilEarlierOnesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStuckTable(t, 20)
		if held := s.Bodies(); len(s.entered) != permitsOfLargestValue || held > (permitsOfLargestValue+1)*api.MaxValue {
			t.Errorf("%d requests are in progress, and %d bytes are read", len(s.entered), held)
		}
		s.put(fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", api.MaxValue, make([]byte, api.MaxValue)))
		s.put("Content-Length: 1\r\n\r\nv")
		if len(s.entered) != permitsOfLargestValue+1 {
			t.Errorf("%d requests are in progress, want only the small one more", len(s.entered))
		}
		close(s.block)
		synctest.Wait()
		if len(s.entered) != 22 {
			t.Errorf("%d of 22 requests are served", len(s.entered))
		}
	})
}

func TestBodyThatStopsHoldsUpTheNextOneOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStuckTable(t, 0)
		defer close(s.block)
		begun := time.Now()
		conn, _ := s.dial()
		_, _ = fmt.Fprintf(conn, "POST /v1/tables/t/rows HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", api.MaxBatch)
		_, _ = conn.Write(make([]byte, 1<<20))
		s.put("Content-Length: 100000\r\n\r\n" + strings.Repeat("v", 100000))
		<-s.entered
		if waited := time.Since(begun); waited != 1250*time.Millisecond {
			t.Errorf("the next request begins after %v", waited)
		}
	})
}

func TestLargeBodyIsRefusedAfterHalfOfItsTime(t *testing.T) {
	for header, want := range map[string]time.Duration{"": 4 * time.Second, "Tidal-Timeout: 1s\r\n": time.Second / 2} {
		synctest.Test(t, func(t *testing.T) {
			s := newStuckTable(t, 2*permitsOfLargestValue)
			defer close(s.block)
			begun := time.Now()
			r := s.put(header + "Content-Length: 100000\r\n\r\n" + strings.Repeat("v", 100000))
			status, body := readResponse(t, r)
			if took := time.Since(begun); status != http.StatusTooManyRequests || took != want {
				t.Errorf("%q: %d %s after %v", header, status, body, took)
			}
		})
	}
}

func TestBodiesThatFoundNoPermitAreDrainedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStuckTable(t, permitsOfLargestValue)
		defer close(s.block)
		begun := time.Now()
		var readers []*bufio.Reader
		for range 5 {
			readers = append(readers, s.put(fmt.Sprintf("Tidal-Timeout: 2s\r\nContent-Length: %d\r\n\r\n%s", api.MaxValue, make([]byte, api.MaxValue))))
		}
		for _, r := range readers {
			if status, body := readResponse(t, r); status != http.StatusTooManyRequests {
				t.Errorf("%d %s", status, body)
			}
		}
		if took := time.Since(begun); took != 1250*time.Millisecond {
			t.Errorf("the last refusal has come after %v", took)
		}
	})
}

func TestVeryLargeBodyIsRefusedBeforeItIsSentAndMayStillBeSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, r := newFixture(t).serve(t)
		begun := time.Now()
		_, _ = fmt.Fprintf(conn, "POST /v1/tables/busy/rows HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", api.MaxBatch)
		if status, body := readResponse(t, r); status != http.StatusTooManyRequests || time.Since(begun) > 0 {
			t.Errorf("%d %s after %v", status, body, time.Since(begun))
		}
		_, _ = conn.Write(make([]byte, api.MaxBatch))
		_, _ = io.WriteString(conn, getRow)
		if status, body := readResponse(t, r); status != http.StatusOK {
			t.Errorf("the next request: %d %s", status, body)
		}
	})
}

// sendInBackground opens a stream, and sends calls without waiting for the server to read them.
func sendInBackground(t *testing.T, dial func() (net.Conn, *bufio.Reader), calls ...wire.ClientRequest) *streamClient {
	t.Helper()
	conn, br := dial()
	s := openStream(t, conn, br)
	go func() {
		for _, q := range calls {
			s.send(q, 0)
		}
	}()
	synctest.Wait()
	return s
}

func TestLargeCallWaitsUnreadOnlyOnAnIdleStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStuckTable(t, 2*permitsOfLargestValue)
		defer close(s.block)
		large := rowReq(api.OpPut)
		large.Value = make([]byte, api.MaxValue)
		sendInBackground(t, s.dial, rowReq(api.OpGet), large, rowReq(api.OpGet))
		if len(s.entered) != permitsOfLargestValue+2 {
			t.Errorf("%d requests are in progress, want the small calls of a busy stream among them", len(s.entered))
		}
		begun := time.Now()
		idle := sendInBackground(t, s.dial, large)
		if inFlight, _ := s.Activity(); inFlight != 2*permitsOfLargestValue+4 {
			t.Errorf("a drain would wait for %d requests, want the waiting call among them", inFlight)
		}
		if kind, _, err := wire.ReadFrame(idle.br, wire.MaxFrame); err != nil || kind != wire.FramePong {
			t.Errorf("while the call waits: a frame of kind %d, %v", kind, err)
		}
		if e := idle.reply().Err; e == nil || !strings.Contains(e.Message, "its turn") || time.Since(begun) != 2*time.Second {
			t.Errorf("after %v: %v", time.Since(begun), e)
		}
	})
}

func TestPermitsOfEndedCallsPassOnAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		conn, br := g.many(t, nil)()
		s, begun := openStream(t, conn, br), time.Now()
		large := rowReq(api.OpPut)
		large.Value = make([]byte, api.MaxValue)
		for range 2 * permitsOfLargestValue {
			if _, e := s.do(large); e != nil || time.Since(begun) > 0 {
				t.Fatalf("after %v: %v", time.Since(begun), e)
			}
			synctest.Wait()
		}
	})
}

func TestStreamsDiscardLargeFramesInTurnAfterTheirRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := newFixture(t).many(t, nil)
		large := wire.ClientRequest{Request: api.Request{Op: api.OpBatch, Table: "busy", Value: make([]byte, api.MaxBatch)}}
		begun := time.Now()
		var reading sync.WaitGroup
		for i := range 4 {
			s := sendInBackground(t, dial, large, rowReq(api.OpGet))
			reading.Go(func() {
				if e := s.reply().Err; e == nil || e.Code != api.CodeTooMany || time.Since(begun) > time.Second/2 {
					t.Errorf("after %v: %v", time.Since(begun), e)
				}
				if i > 0 {
					if kind, _, err := wire.ReadFrame(s.br, wire.MaxFrame); err != nil || kind != wire.FrameRenew {
						t.Errorf("a stream that waits has a frame of kind %d, %v", kind, err)
					}
				}
				if e := s.reply().Err; e != nil {
					t.Errorf("the call behind the frame: %v", e)
				}
			})
		}
		reading.Wait()
		if took := time.Since(begun).Round(100 * time.Millisecond); took != 1500*time.Millisecond {
			t.Errorf("the last frame is discarded after %v", took)
		}
	})
}

// bodyGateway reads the body of a request to table t, and answers 429 if that fails.
type bodyGateway struct{ server.Etcd }

func (bodyGateway) ServeJSON(w http.ResponseWriter, _ *http.Request, _ *server.EtcdClient, body server.ReadBody) {
	w.Header().Set("Content-Length", "0")
	if _, _, err := body(quota.Holder{Table: "t"}, api.MaxBatch); err != nil {
		w.WriteHeader(http.StatusTooManyRequests)
	}
}

func TestGatewayWaitsForMemoryAndDrainsItsRefusedBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		rows := kv.New(kv.Options{})
		g.Server = server.New(server.Options{Node: "a", Rows: rows, Etcd: bodyGateway{}, Log: slog.New(slog.DiscardHandler)})
		rows.Bodies().Limit = api.MaxValue
		conn, r := g.serve(t)
		begun, sent := time.Now(), make(chan error, 1)
		go func() {
			_, failed := fmt.Fprintf(conn, "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", api.MaxBatch, make([]byte, api.MaxBatch))
			sent <- failed
		}()
		if status, _ := readResponse(t, r); status != http.StatusTooManyRequests || time.Since(begun) < api.Patience/2 || time.Since(begun) > api.Patience {
			t.Errorf("%d after %v", status, time.Since(begun))
		}
		if err := <-sent; err != nil {
			t.Errorf("the rest of the body: %v", err)
		}
	})
}

func TestSlowUploadsHoldLittleMoreThanTheyHaveSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const uploads, sent = 100, 200_000
		s := newStuckTable(t, 0)
		defer close(s.block)
		for range uploads {
			s.put(fmt.Sprintf("Content-Length: %d\r\n\r\n%s", api.MaxValue, make([]byte, sent)))
		}
		<-time.After(time.Second)
		if held := s.Bodies(); held < uploads*sent || held > 2*uploads*sent {
			t.Errorf("they hold %d bytes", held)
		}
	})
}

func TestBodyThatStopsAfterItsBufferHasGrownIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, r := newFixture(t).serve(t)
		_, _ = fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", rowK, api.MaxValue)
		for _, part := range []int{kv.LargeBody, kv.LargeBody, 2*kv.LargeBody - 1, 1} { // the buffer grows within a chunk
			_, _ = conn.Write(make([]byte, part))
			<-time.After(time.Second)
		}
		_ = conn.SetReadDeadline(time.Now().Add(2 * kv.ChunkTimeout))
		if status, body := readResponse(t, r); status != http.StatusBadRequest {
			t.Errorf("%d %s", status, body)
		}
	})
}
