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
	"tidal/node/internal/front/server"
)

// abortFixture is a fixture whose requests the test can abort, with a connection to it.
type abortFixture struct {
	*fixture

	t    *testing.T
	conn net.Conn
	br   *bufio.Reader
	cut  context.CancelCauseFunc
}

func newAbortFixture(t *testing.T) *abortFixture {
	t.Helper()
	e := &abortFixture{fixture: newFixture(t), t: t}
	var clients context.Context
	clients, e.cut = context.WithCancelCause(t.Context())
	e.base = func(net.Listener) context.Context { return clients }
	e.conn, e.br = e.serve(t)
	return e
}

// end cancels requests and then closes connections, as a stopping node does.
func (e *abortFixture) end() {
	e.cut(errors.New("the node has stopped"))
	synctest.Wait()
	if err := e.CloseWeb(); err != nil {
		e.t.Error(err)
	}
	synctest.Wait()
}

// blocks makes later requests block in the backend.
func (e *abortFixture) blocks() { e.block, e.entered = make(chan struct{}), make(chan struct{}, 1) }

// laned makes the connection a lane.
func (e *abortFixture) laned() {
	e.t.Helper()
	_, _ = io.WriteString(e.conn, getRow)
	readResponse(e.t, e.br)
	synctest.Wait()
	if e.Lanes() != 1 {
		e.t.Fatal("it is no lane")
	}
}

// row returns the event of the last row request.
func (e *abortFixture) row() (last server.Event, n int) {
	for _, x := range e.events() {
		if x.Route == "/v1/tables/{table}/rows/{key}" {
			last = x
			n++
		}
	}
	return last, n
}

// cuts lists the requests that a shutdown can interrupt. Each returns with its request in progress.
var cuts = []struct {
	name   string
	before int // requests that were answered by then
	begin  func(e *abortFixture)
}{
	{"a request", 0, func(e *abortFixture) {
		e.blocks()
		_, _ = io.WriteString(e.conn, getRow)
		<-e.entered
	}},
	{"a request on a lane", 1, func(e *abortFixture) {
		e.laned()
		e.blocks()
		_, _ = io.WriteString(e.conn, getRow)
		<-e.entered
	}},
	{"a call on a stream", 0, func(e *abortFixture) {
		s := openStream(e.t, e.conn, e.br)
		e.blocks()
		s.send(rowReq(api.OpPut), 0)
		<-e.entered
	}},
	{"a body that comes", 0, func(e *abortFixture) {
		_, _ = io.WriteString(e.conn, "PUT "+rowK+" HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nv")
	}},
	{"an answer that is read", 0, func(e *abortFixture) {
		e.resp.Value = make([]byte, api.MaxValue)
		_, _ = io.WriteString(e.conn, getRow)
		_, _ = e.br.ReadByte()
	}},
	{"an answer that is read, on a lane", 1, func(e *abortFixture) {
		e.laned()
		e.resp.Value = make([]byte, api.MaxValue)
		_, _ = io.WriteString(e.conn, getRow)
		_, _ = e.br.ReadByte()
	}},
}

// A request aborted by a shutdown is reported as Cut exactly once, in every stage.
func TestAbortedRequestIsReportedAsCutOnce(t *testing.T) {
	for _, c := range cuts {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := newAbortFixture(t)
				c.begin(e)
				synctest.Wait()
				e.end()
				if x, n := e.row(); !x.Cut || n != c.before+1 {
					t.Errorf("event %d is %+v", n, x)
				}
				if n, _ := e.Activity(); n != 0 {
					t.Errorf("%d requests are in flight", n)
				}
			})
		})
	}
}

// A client that leaves before the node ends has not been refused.
func TestDepartedClientIsNotReportedAsCut(t *testing.T) {
	for _, c := range cuts {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := newAbortFixture(t)
				c.begin(e)
				synctest.Wait()
				_ = e.conn.Close()
				<-time.After(time.Second) // longer than laneWatchDelay
				e.end()
				if x, n := e.row(); x.Cut || n != c.before+1 {
					t.Errorf("event %d is %+v", n, x)
				}
			})
		})
	}
}

// An answer that comes too late is cut only if its connection is closed.
func TestLateAnswerIsCutOnlyOnClosedConnection(t *testing.T) {
	for _, c := range cuts[:3] {
		for _, closed := range []bool{true, false} {
			t.Run(c.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					e := newAbortFixture(t)
					e.ignoreCancel = true
					c.begin(e)
					lane := e.Lanes() > 0
					e.cut(errors.New("the node has stopped"))
					synctest.Wait()
					if closed {
						_ = e.CloseWeb()
					}
					close(e.block)
					if !closed && c.name == "a request" {
						if status, _ := readResponse(t, e.br); status != http.StatusOK {
							t.Error(status)
						}
					}
					synctest.Wait()
					want := closed || lane || c.name != "a request" // the others are closed with the cut
					if x, n := e.row(); x.Cut != want || n != c.before+1 {
						t.Errorf("closed %t: event %d is %+v", closed, n, x)
					}
				})
			})
		}
	}
}

// panickingWriter is a ResponseWriter that panics.
type panickingWriter struct{ *httptest.ResponseRecorder }

// Write implements http.ResponseWriter.
func (*panickingWriter) Write([]byte) (int, error) { panic("for the test") }

// A response aborted by a panic counts as Cut even without a shutdown.
func TestResponseAbortedByPanicCountsAsCut(t *testing.T) {
	g := newFixture(t)
	g.resp.Value = []byte("v")
	func() {
		defer func() {
			if why := recover(); why != http.ErrAbortHandler { //nolint:errorlint // net/http compares likewise
				t.Errorf("it ends by %v", why)
			}
		}()
		g.Handler().ServeHTTP(&panickingWriter{httptest.NewRecorder()}, httptest.NewRequest(http.MethodGet, rowK, http.NoBody))
	}()
	if e := g.events(); len(e) != 1 || !e[0].Cut {
		t.Errorf("%+v", e)
	}
}
