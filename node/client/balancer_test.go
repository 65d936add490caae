package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// These tests give the client one endpoint, as a Service or a load balancer does.

// rowCalls returns a write and both kinds of read.
func rowCalls() map[string]func(context.Context, *client.Client) error {
	return map[string]func(context.Context, *client.Client) error{
		"put": func(ctx context.Context, c *client.Client) error {
			_, err := c.Put(ctx, "t", "k", []byte("v"), client.WriteOptions{})
			return err
		},
		"get": func(ctx context.Context, c *client.Client) error {
			_, err := c.Get(ctx, "t", "k", client.ReadOptions{})
			return err
		},
		"head": func(ctx context.Context, c *client.Client) error {
			_, err := c.Head(ctx, "t", "k", client.ReadOptions{})
			return err
		},
	}
}

func TestFailedConnectIsRetried(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		s := w.node(t, func(_ int, w http.ResponseWriter, _ *http.Request) { written(w) })
		var failures atomic.Int32
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			if failures.Add(-1) >= 0 {
				return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.EHOSTUNREACH}
			}
			return w.dial(ctx, network, address)
		}
		c, err := client.New(client.Options{Endpoints: []string{s.URL}, Dial: dial})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		failures.Store(1000)
		began := time.Now()
		err = c.DropTable(t.Context(), "t")
		if !errors.Is(err, client.ErrUnreachable) || strings.Count(err.Error(), s.URL) != 1 || time.Since(began) > time.Second {
			t.Errorf("a cluster that is down: %v after %v", err, time.Since(began))
		}
		failures.Store(4)
		if err = c.DropTable(t.Context(), "t"); err != nil {
			t.Errorf("four failed connects: %v", err)
		}
	})
}

func TestSilentConnectionsAreReplaced(t *testing.T) {
	const pooled = 8
	for name, call := range rowCalls() {
		for _, timeout := range []time.Duration{5 * time.Second, client.DefaultTimeout} {
			inBubble(t, func(t *testing.T, w *network) {
				t.Helper()
				var conns sync.Map // those of the machine that is lost after the first requests
				full := make(chan struct{})
				s := w.node(t, func(n int, w http.ResponseWriter, r *http.Request) {
					_, old := conns.LoadOrStore(r.Context().Value(connKey{}), true)
					switch {
					case n == pooled-1:
						close(full)
					case old:
						<-r.Context().Done()
					}
					<-full
					written(w)
				})
				c := w.client(t, client.Options{Endpoints: []string{s.URL}, Timeout: timeout})
				var first sync.WaitGroup
				for range pooled {
					first.Go(func() { _ = call(t.Context(), c) })
				}
				first.Wait()
				if err := call(t.Context(), c); err != nil || len(s.asked()) != pooled+2 {
					t.Errorf("%s within %v: %v after %d attempts", name, timeout, err, len(s.asked())-pooled)
				}
			})
		}
	}
}

func TestWriteWaitsForTheAnswerOfANodeWithoutOwner(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		s := w.node(t, func(_ int, w http.ResponseWriter, r *http.Request) {
			limit, _ := time.ParseDuration(r.Header.Get(api.HeaderTimeout))
			<-time.After(min(limit, 8*time.Second))
			problem(w, api.CodeNoOwner)
		})
		if err := rowCalls()["put"](t.Context(), w.client(t, client.Options{Endpoints: []string{s.URL}})); api.CodeOf(err) != api.CodeNoOwner {
			t.Errorf("error %v, want the node's definite one", err)
		}
	})
}

func TestErrorOfAProxyCountsAsNoAnswer(t *testing.T) {
	for _, status := range []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout} {
		inBubble(t, func(t *testing.T, w *network) {
			t.Helper()
			behind := func(failures int) (*node, *client.Client) {
				s := w.node(t, func(n int, w http.ResponseWriter, _ *http.Request) {
					if n < failures {
						http.Error(w, "<html>no upstream</html>", status)
						return
					}
					written(w)
				})
				return s, w.client(t, client.Options{Endpoints: []string{s.URL}})
			}
			for name, call := range rowCalls() {
				if _, c := behind(1); call(t.Context(), c) != nil {
					t.Errorf("%s is not retried after %d", name, status)
				}
			}
			if _, c := behind(1000); api.CodeOf(rowCalls()["put"](t.Context(), c)) != api.CodeOutcomeUnknown {
				t.Errorf("a write that only gets %d has a known outcome", status)
			}
			s, c := behind(1)
			if err := c.DropTable(t.Context(), "t"); api.CodeOf(err) != api.CodeOutcomeUnknown || len(s.asked()) != 1 {
				t.Errorf("a drop that gets %d: %v after %d attempts", status, err, len(s.asked()))
			}
		})
	}
}
