//nolint:bodyclose // the fixture closes the connections
package server_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// polledTable is a router whose only table answers polls. Each event is a revision, from 2 on.
type polledTable struct {
	kv.Router

	mu      sync.Mutex
	events  []history.Event
	floor   int64
	err     error
	slow    bool // a read of the history takes a second for each revision
	changed chan struct{}
}

func (p *polledTable) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *polledTable) put(key, value string) {
	p.change(func() {
		at := int64(len(p.events)) + 2
		p.events = append(p.events, history.Event{Row: history.Row{Key: key, Value: []byte(value), Created: at, Modified: at}})
	})
}

func (p *polledTable) Do(ctx context.Context, req *api.Request) (*api.Response, error) {
	q, err := history.DecodePoll(req.Value)
	for err == nil {
		p.mu.Lock()
		a := &history.Answer{Header: history.Header{Table: 2, Revision: int64(len(p.events)) + 1}, Floor: p.floor}
		a.Next.Revision = a.Revision + 1
		if q.From.Revision > 0 {
			a.Events = slices.Clone(p.events[min(max(int(q.From.Revision)-2, 0), len(p.events)):])
		}
		changed, failure := p.changed, p.err
		p.mu.Unlock()
		if p.slow && !q.Wait && len(a.Events) > 0 {
			<-time.After(time.Second)
			a.Events, a.Next.Revision = a.Events[:1], q.From.Revision+1
		}
		if failure != nil || !q.Wait || len(a.Events) > 0 {
			return &api.Response{Value: a.Encode()}, failure
		}
		select {
		case <-changed:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return nil, err
}

// watchDeadline is the virtual time after which a test stops reading a watch.
const watchDeadline = 5 * time.Minute

// watchFixture is a server over TLS whose table t is a polledTable.
type watchFixture struct {
	*fixture

	table    *polledTable
	rows     *kv.Service
	access   atomic.Pointer[api.Access] // of every client
	reported atomic.Int64               // row requests
	open     func(query string, headers ...string) *http.Response
}

func newWatchFixture(t *testing.T) *watchFixture {
	t.Helper()
	g := &watchFixture{fixture: newFixture(t), table: &polledTable{changed: make(chan struct{})}}
	g.rows = kv.New(kv.Options{
		Answers: answer.New(answer.Options{Memory: 1}), // the smallest budget
		Node:    "a", Router: g.table, Level: func() uint64 { return 3 }, Report: func(kv.Outcome) { g.reported.Add(1) },
		Access: func(p api.Principal) *api.Access {
			if kv.IsNode(p) { // the feed's
				return nil
			}
			return g.access.Load()
		},
	})
	g.Server = server.New(server.Options{Node: "a", Rows: g.rows, State: g.backend, Identify: identify, Log: slog.New(slog.DiscardHandler)})
	dial := g.many(t, &tls.Config{Certificates: []tls.Certificate{shortLivedCert(t, time.Hour)}, ClientAuth: tls.RequireAnyClientCert})
	g.open = func(query string, headers ...string) *http.Response {
		t.Helper()
		raw, _ := dial()
		// A watch that fails to end sends progress for ever, so synctest would find no deadlock.
		raw.SetReadDeadline(time.Now().Add(watchDeadline))
		c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{shortLivedCert(t, time.Minute)}})
		fmt.Fprintf(c, "GET /v1/tables/t/changes?%s HTTP/1.1\r\nHost: a\r\n%s\r\n", query, strings.Join(append(headers, ""), "\r\n"))
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	return g
}

// readRest reads a body in the background, and returns a function that waits for its end.
func readRest(t *testing.T, resp *http.Response) func() string {
	t.Helper()
	var body []byte
	var err error
	var reading sync.WaitGroup
	reading.Go(func() { body, err = io.ReadAll(resp.Body) })
	synctest.Wait()
	return func() string {
		t.Helper()
		reading.Wait()
		if err != nil {
			t.Errorf("the watch broke off after %q: %v", body, err)
		}
		return string(body)
	}
}

func TestWatchEndsWithItsProgressWhenTheClientMustReconnect(t *testing.T) {
	for name, end := range map[string]func(*server.Server){
		"stop": (*server.Server).Draining, "restart": (*server.Server).DrainExisting, "new certificate": (*server.Server).Recycle,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newWatchFixture(t)
				rest := readRest(t, g.open("prefix=a"))
				g.table.put("a", "1")
				g.table.put("b", "2")
				synctest.Wait()
				if n, _ := g.Activity(); n != 0 {
					t.Errorf("a stop would wait for %d requests", n)
				}
				begun := time.Now()
				end(g.Server)
				const want = `{"version":"2-1","changes":[]}` + "\n" +
					`{"version":"2-2","changes":[{"key":"a","value":"1","version":"2-2","created":"2-2"}]}` + "\n" +
					`{"version":"2-3","changes":[]}` + "\n"
				if got := rest(); got != want || time.Since(begun) > 0 || g.reported.Load() != 0 {
					t.Errorf("after %v, with %d row requests:\n%s", time.Since(begun), g.reported.Load(), got)
				}
				<-time.After(time.Second)
			})
		})
	}
}

// A browser gives up for good after any status but 200.
func TestDrainingNodeAnswersAWatchAndEndsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newWatchFixture(t)
		g.Draining()
		resp := g.open("")
		if got := readRest(t, resp)(); resp.StatusCode != http.StatusOK || !strings.HasPrefix(got, `{"version":"2-1"`) {
			t.Errorf("%d %s", resp.StatusCode, got)
		}
		<-time.After(time.Second)
	})
}

func TestWatchEndsWithTheCauseOfItsFailure(t *testing.T) {
	for want, fail := range map[string]func(*watchFixture){
		"is revoked":  func(g *watchFixture) { g.CloseIf(func(*tls.ConnectionState) error { return errors.New("revoked") }) },
		"has expired": func(g *watchFixture) { g.Tidy(time.Now().Add(time.Hour)) },
		"has no grant": func(g *watchFixture) {
			g.access.Store(&api.Access{})
			g.rows.RecheckAccess()
			synctest.Wait()
		},
		"table-not-found": func(g *watchFixture) {
			g.table.change(func() { g.table.err = &api.Error{Code: api.CodeTableNotFound} })
		},
		"no-owner": func(g *watchFixture) { g.table.change(func() { g.table.err = &api.Error{Code: api.CodeNoOwner} }) },
	} {
		t.Run(want, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newWatchFixture(t)
				rest := readRest(t, g.open(""))
				fail(g)
				g.table.put("secret", "")
				if lines := strings.Split(rest(), "\n"); len(lines) != 3 || !strings.HasPrefix(lines[1], `{"error":{`) || !strings.Contains(lines[1], want) {
					t.Errorf("%q", lines)
				}
				<-time.After(time.Second)
			})
		})
	}
}

func TestServerSentEventsResumeAtLastEventID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newWatchFixture(t)
		g.table.put("a", "1")
		g.table.put("a", "2\n")
		resp := g.open("after=2-1", "Accept: text/event-stream", "Last-Event-ID: 2-2")
		rest := readRest(t, resp)
		<-time.After(11 * time.Second)
		g.Draining()
		const progress = "event: progress\nid: 2-3\n" + `data: {"version":"2-3","changes":[]}` + "\n\n"
		want := strings.ReplaceAll(progress, "2-3", "2-2") +
			"id: 2-3\n" + `data: {"version":"2-3","changes":[{"key":"a","value":"2\n","version":"2-3","created":"2-3"}]}` + "\n\n" + progress + progress
		if got := rest(); got != want || resp.Header.Get("Content-Type") != "text/event-stream" {
			t.Errorf("%s:\n%s", resp.Header.Get("Content-Type"), got)
		}
		<-time.After(time.Second)
	})
}

func TestWatchReportsProgressWhileItCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newWatchFixture(t)
		g.table.slow = true
		for range 30 {
			g.table.put("other", "")
		}
		g.table.put("a", "")
		lines, last := bufio.NewScanner(g.open("key=a&after=2-1").Body), time.Now()
		for lines.Scan() && !strings.Contains(lines.Text(), `"key":"a"`) {
			if silence := time.Since(last); silence > 10*time.Second || strings.Contains(lines.Text(), "2-20") {
				t.Fatalf("after %v: %s", silence, lines.Text())
			}
			last = time.Now()
		}
		if time.Since(last) > 10*time.Second {
			t.Errorf("the watch was silent for %v", time.Since(last))
		}
	})
}

func TestWatchThatCannotBeginGetsAStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newWatchFixture(t)
		for range 4 {
			g.table.put("a", "")
		}
		g.table.floor = 4
		for query, want := range map[string]int{
			"after=2-3": 200, "after=2-2": 410, "after=3-4": 410, "after=2-6": 400, "after=5": 400, "after=2-ffffffffffffffff": 400,
			"key=a&prefix=a": 400, "key=": 400, "previous=yes": 400,
		} {
			if got := g.open(query).StatusCode; got != want {
				t.Errorf("%s: %d, want %d", query, got, want)
			}
		}
	})
}

func TestStalledWatchersCostBoundedMemoryAndDelayNoStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, stalled = 1 << 20, 100
		g := newWatchFixture(t)
		for range stalled {
			g.open("")
		}
		rest := readRest(t, g.open(""))
		for range 5 {
			g.table.put("a", strings.Repeat("v", size))
			synctest.Wait()
		}
		if u := g.Answers(); u.Bytes < 78*size || u.Bytes > 92*size || u.Waiting == 0 {
			t.Errorf("%+v", u)
		}
		<-time.After(5 * time.Second)
		if u := g.Answers(); u.Bytes == 0 || u.Waiting > 0 || g.Connections() != stalled+1-int(u.Disconnected) {
			t.Errorf("%d connections are left: %+v", g.Connections(), u)
		}
		g.Draining()
		if n := strings.Count(rest(), `"key":"a"`); n != 5 {
			t.Errorf("the fast watcher got %d changes", n)
		}
		<-time.After(501 * time.Millisecond)
		synctest.Wait()
		if g.Connections() != 0 || g.Bodies() != 0 {
			t.Errorf("%d connections and %d bytes are left", g.Connections(), g.Bodies())
		}
	})
}
