package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// historyNodes returns a client of two nodes. handle answers a request, given the node and the path after the table.
func historyNodes(t *testing.T, w *network, handle func(node int, path string, w http.ResponseWriter, r *http.Request)) *client.Client {
	t.Helper()
	var o client.Options
	for node := range 2 {
		s := w.server(scripted(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // or the server would not notice a disconnect
			handle(node, strings.TrimPrefix(r.URL.Path, "/v1/tables/t/"), w, r)
		}))
		t.Cleanup(s.Close)
		o.Endpoints = append(o.Endpoints, s.URL)
	}
	return w.client(t, o)
}

func revisionLine(revision int, key string) string {
	return fmt.Sprintf(`{"version":"2-%x","changes":[{"key":%q,"value":""}]}`+"\n", revision, key)
}

func progressLine(version string) string { return `{"version":"` + version + `","changes":[]}` + "\n" }

func fallSilent(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

func TestWatchResumesAfterItsLastWholeLineAtAnotherNode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		asked := make(chan string, 10)
		c := historyNodes(t, w, func(node int, path string, w http.ResponseWriter, r *http.Request) {
			if path == "txn" {
				fmt.Fprint(w, `{"version":"2-1"}`)
				return
			}
			after := r.URL.Query().Get("after")
			asked <- fmt.Sprint(node, ":", after)
			fmt.Fprint(w, progressLine(after))
			switch after {
			case "2-1": // a crash within a line
				fmt.Fprint(w, revisionLine(2, "a"), revisionLine(3, "b")[:30])
			case "2-2": // a stop
				fmt.Fprint(w, revisionLine(3, "b"), progressLine("2-9"))
			case "2-9": // a freeze
				fmt.Fprint(w, revisionLine(10, "c"))
				fallSilent(w, r)
			case "2-a":
				fmt.Fprint(w, revisionLine(11, "d"), `{"error":{"code":"no-owner"}}`)
			default:
				fmt.Fprint(w, `{"error":{"code":"compacted"}}`)
			}
		})
		var got []string
		for r, err := range c.Watch(t.Context(), "t", client.WatchOptions{}) {
			got = append(got, fmt.Sprint(r.Version, len(r.Changes), api.CodeOf(err)))
		}
		if want := []string{"2-1 0", "2-2 1", "2-3 1", "2-9 0", "2-a 1", "2-b 1", "0-0 0compacted"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		for _, want := range []string{"0:2-1", "1:2-2", "0:2-9", "1:2-a", "0:2-b"} {
			if request := <-asked; request != want {
				t.Errorf("node and version %s, want %s", request, want)
			}
		}
	})
}

func TestWatchOutlastsAnOutageAndReportsIt(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		begun := time.Now()
		c := historyNodes(t, w, func(_ int, path string, w http.ResponseWriter, _ *http.Request) {
			switch since := time.Since(begun); {
			case since > 0 && since < 2*time.Minute:
				w.Header().Set("Content-Type", "application/problem+json")
				w.WriteHeader(http.StatusServiceUnavailable)
				fmt.Fprint(w, `{"code":"no-owner"}`)
			case path == "txn":
				fmt.Fprint(w, `{"version":"2-1"}`)
			case since == 0:
				fmt.Fprint(w, progressLine("2-1"))
			default:
				fmt.Fprint(w, revisionLine(2, "a"))
			}
		})
		var cause error
		for r, err := range c.Watch(t.Context(), "t", client.WatchOptions{Interrupted: func(err error) { cause = err }}) {
			if err != nil {
				t.Fatal(err)
			}
			if len(r.Changes) > 0 {
				break
			}
		}
		if cause == nil {
			t.Error("the outage was not reported")
		}
	})
}

func TestSessionEndsBeforeItsLeaseCanExpire(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		begun := time.Now()
		c := historyNodes(t, w, func(node int, path string, w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(path, "/renew") {
				// The first node is frozen. The second needs most of the time that there is, and freezes later.
				if node == 0 || time.Since(begun) > 35*time.Second {
					<-r.Context().Done()
					return
				}
				<-time.After(9 * time.Second)
			}
			fmt.Fprint(w, `{"id":"1","ttl_seconds":30}`)
		})
		s, err := c.NewSession(t.Context(), "t", 30*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := s.Context(t.Context())
		defer cancel()
		<-ctx.Done()
		// It got renewals at 12, 22 and 32 s. The TTL counts from the sending of the last, not from its answer.
		if expires, left := s.Expires().Sub(begun), time.Until(s.Expires()); expires != 62*time.Second || left != 6*time.Second {
			t.Errorf("the lease expires at %v, and the session ended %v before", expires, left)
		}
		if err = s.Close(ctx); err != nil || !errors.Is(context.Cause(ctx), client.ErrSessionEnded) {
			t.Errorf("%v; the cause is %v", err, context.Cause(ctx))
		}
	})
}

// After a compaction, a contender reads the queue again. If its own row is gone, being first does not count.
func TestLockIsNotTakenWithoutItsRow(t *testing.T) {
	for rowKept, rows := range map[bool]string{true: `{"key":"l/1","created":"2-5"}`, false: ""} {
		inBubble(t, func(t *testing.T, w *network) {
			t.Helper()
			var reads atomic.Int32
			c := historyNodes(t, w, func(_ int, path string, w http.ResponseWriter, r *http.Request) {
				switch {
				case path == "txn" && reads.Add(1) == 1:
					fmt.Fprint(w, `{"version":"2-5","results":[{},{"rows":[{"key":"l/1","created":"2-5"},{"key":"l/2","created":"2-4"}]}]}`)
				case path == "txn":
					fmt.Fprint(w, `{"version":"2-9","results":[{"rows":[`+rows+`]}]}`)
				case r.URL.Query().Get("after") == "2-5":
					fmt.Fprint(w, `{"error":{"code":"compacted"}}`)
				case path == "changes":
					fallSilent(w, r)
				default:
					fmt.Fprint(w, `{"id":"1","ttl_seconds":30}`)
				}
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // a Lock that breaks the rule waits for ever
			defer cancel()
			l, err := c.Lock(ctx, "t", "l", client.LockOptions{})
			if ctx.Err() != nil || reads.Load() != 2 || rowKept != (err == nil) || (rowKept && (l.Token() != 5 || l.Unlock(t.Context()) != nil)) {
				t.Errorf("row kept: %v; %d reads, %v", rowKept, reads.Load(), err)
			}
		})
	}
}
