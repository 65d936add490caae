package commands_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// gate stands between a program and a plaintext node, as a load balancer does. It records the requests, and lets a test
// answer some of them.
type gate struct {
	*httptest.Server

	mu      sync.Mutex
	target  string
	matches string
	fault   http.HandlerFunc
	seen    []gateRequest
}

type gateRequest struct {
	text   string // the method, the URL and the body
	header http.Header
}

func newGate(t *testing.T, target string) *gate {
	t.Helper()
	g := &gate{target: target}
	g.Server = httptest.NewServer(g)
	t.Cleanup(g.Close)
	return g
}

// describeRequest returns the method, the URL and the body, which stays readable.
func describeRequest(q *http.Request) string {
	body, _ := io.ReadAll(q.Body)
	q.Body = io.NopCloser(bytes.NewReader(body))
	return fmt.Sprintf("%s %s %s", q.Method, q.URL, body)
}

func (g *gate) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	text := describeRequest(q)
	serve := g.pass
	g.mu.Lock()
	g.seen = append(g.seen, gateRequest{text, q.Header.Clone()})
	if g.fault != nil && strings.Contains(text, g.matches) {
		serve = g.fault
	}
	g.mu.Unlock()
	serve(w, q)
}

// on gives a fault the requests that contain a text.
func (g *gate) on(text string, fault http.HandlerFunc) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.matches, g.fault = text, fault
}

// once is like on, for one request.
func (g *gate) once(text string, fault http.HandlerFunc) {
	g.on(text, func(w http.ResponseWriter, q *http.Request) {
		g.heal()
		fault(w, q)
	})
}

func (g *gate) heal() { g.on("", nil) }

// cut breaks the open connections, and gives a fault all requests.
func (g *gate) cut(fault http.HandlerFunc) {
	g.on("", fault)
	g.CloseClientConnections()
}

// moveTo puts another node at the gate's address.
func (g *gate) moveTo(target string) {
	g.mu.Lock()
	g.target = target
	g.mu.Unlock()
	g.CloseClientConnections()
}

// await waits until n requests have contained a text, and returns all that have.
func (g *gate) await(t *testing.T, n int, text string) (found []gateRequest) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error {
		g.mu.Lock()
		defer g.mu.Unlock()
		found = slices.DeleteFunc(slices.Clone(g.seen), func(q gateRequest) bool { return !strings.Contains(q.text, text) })
		if len(found) < n {
			return fmt.Errorf("%d requests contain %q, want %d", len(found), text, n)
		}
		return nil
	})
	return found
}

func (g *gate) pass(w http.ResponseWriter, q *http.Request) {
	g.mu.Lock()
	target := g.target
	g.mu.Unlock()
	proxy := httputil.ReverseProxy{
		Rewrite:   func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = "http", target },
		Transport: &http.Transport{DisableKeepAlives: true},
		ErrorLog:  slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	proxy.ServeHTTP(w, q)
}

// halveAnswer passes a request, and breaks the connection in the middle of the answer's body.
func (g *gate) halveAnswer(w http.ResponseWriter, q *http.Request) {
	answer := httptest.NewRecorder()
	g.pass(answer, q)
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Next(answer.Body.Len() / 2))
	_ = http.NewResponseController(w).Flush()
	hangUp(w, q)
}

// loseAnswer passes a request, and breaks the connection.
func (g *gate) loseAnswer(w http.ResponseWriter, q *http.Request) {
	g.pass(httptest.NewRecorder(), q)
	hangUp(w, q)
}

// replaceAnswer passes a request, and answers with a page of its own.
func (g *gate) replaceAnswer(w http.ResponseWriter, q *http.Request) {
	g.pass(httptest.NewRecorder(), q)
	http.Error(w, "<h1>Gateway Timeout</h1>", http.StatusGatewayTimeout)
}

// holdAnswer passes requests, and keeps their answers until a channel is closed.
func (g *gate) holdAnswer(released <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		answer := httptest.NewRecorder()
		g.pass(answer, q)
		<-released
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_, _ = answer.Body.WriteTo(w)
	}
}

func hangUp(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func staySilent(_ http.ResponseWriter, q *http.Request) { <-q.Context().Done() }
