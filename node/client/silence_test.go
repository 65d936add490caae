//go:build unix

package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

func TestCallsAndWatchesLeaveASilentOrCutOffNodeOnEveryPath(t *testing.T) {
	t.Parallel()
	paths := map[string]func(*site) *client.Client{
		"endpoints":        func(s *site) *client.Client { return s.client(client.Options{}, 1, 2, 3) },
		"members":          func(s *site) *client.Client { return s.client(client.Options{Follow: true}, 1) },
		"streams":          func(s *site) *client.Client { return s.client(client.Options{Streams: true}, 1, 2, 3) },
		"a balancer":       func(s *site) *client.Client { return s.client(client.Options{}) },
		"balanced streams": func(s *site) *client.Client { return s.client(client.Options{Streams: true}) },
	}
	faults := map[string]struct {
		hits  func(l *link, port int, old bool) bool
		limit time.Duration // a node takes 2 s to see that it is cut off
	}{
		"frozen":           {func(l *link, port int, _ bool) bool { return l.from == port || l.to == port }, 2500 * time.Millisecond},
		"cut off":          {func(l *link, port int, _ bool) bool { return l.from != 0 && (l.from == port || l.to == port) }, 4 * time.Second},
		"lost connections": {func(l *link, _ int, old bool) bool { return l.from == 0 && old }, 2500 * time.Millisecond},
	}
	for path, connect := range paths {
		for name, fault := range faults {
			for port := 1; port <= tier.Pick(t, 1, 3, 3); port++ {
				t.Run(fmt.Sprint(path, "/", name, "/", port), func(t *testing.T) {
					t.Parallel()
					inSite(t, []int{1, 2, 3}, func(s *site) {
						c := connect(s)
						put(s.T, c, "t")
						seen := s.watch(c)
						var old []*link
						s.locked(func() { old = slices.Clone(s.links) })
						s.silence(func(l *link) bool { return fault.hits(l, port, slices.Contains(old, l)) })
						began, limit := time.Now(), fault.limit
						if strings.Contains(path, "balance") { // the next connection may lead to the same node
							limit = api.Patience
						}
						put(s.T, c, "t")
						if took := time.Since(began); took > limit {
							s.Errorf("the write took %s", took)
						}
						s.expectSeen(seen, "k", limit)
					})
				})
			}
		}
	}
}

// slowUpload takes 20 s for a request that has the value.
type slowUpload struct{ net.Conn }

func (c slowUpload) Write(p []byte) (int, error) {
	head, _, found := bytes.Cut(p, []byte("slow value"))
	if _, err := c.Conn.Write(head); err != nil || !found {
		return len(p), err
	}
	<-time.After(20 * time.Second)
	_, err := c.Conn.Write(p[len(head):])
	return len(p), err
}

func TestSlowRequestAndIdleWatchAtAHealthyNodeAreNotRepeated(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1, 2, 3}, func(s *site) {
		c, err := client.New(client.Options{Endpoints: urlsOf(1, 2, 3), Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := s.dialer(0)(ctx, network, address)
			return slowUpload{conn}, err
		}})
		s.check(err)
		defer c.Close()
		s.watch(c)
		_, err = c.Put(s.Context(), "t", "slow", append([]byte("slow value"), make([]byte, 100<<10)...), client.WriteOptions{})
		if puts, watches := s.sentByClients("rows/slow"), s.sentByClients("/changes"); err != nil || puts != 1 || watches != 1 {
			s.Errorf("%d puts and %d watches: %v", puts, watches, err)
		}
	})
}

// A node behind a reverse proxy sends no heartbeats.
func TestWithoutHeartbeatsProbesTellAFrozenNodeFromSlowWork(t *testing.T) {
	for frozen, want := range map[bool]string{true: "b", false: "a"} {
		inBubble(t, func(t *testing.T, w *network) {
			t.Helper()
			var urls []string
			for _, id := range []string{"a", "b"} {
				srv := w.server(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
					if id == "a" && (frozen || r.URL.Path == "/cluster/status") {
						<-time.After(7 * time.Second)
					}
					if err := json.NewEncoder(out).Encode(api.LocalStatus{Node: id, Incarnation: incarnation(id), ClusterID: api.ClusterID{1}, Ready: true}); err != nil {
						t.Log(err)
					}
				}))
				t.Cleanup(srv.Close)
				urls = append(urls, srv.URL)
			}
			began := time.Now()
			status, err := w.client(t, client.Options{Endpoints: urls}).Status(t.Context())
			if took := time.Since(began); status.Node != want || (frozen && took > 2*time.Second) {
				t.Errorf("node %q answers after %s: %v", status.Node, took, err)
			}
		})
	}
}

func TestWriteWithoutAQuorumLearnsThatNothingWasDone(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1, 2, 3}, func(s *site) {
		c := s.client(client.Options{}, 1, 2, 3)
		put(s.T, c, "t")
		s.stop(2, 3)
		<-time.After(10 * time.Second)
		if _, err := c.Put(s.Context(), "t", "k", nil, client.WriteOptions{}); api.AsError(err).Outcome() != api.OutcomeNone {
			s.Error(err)
		}
	})
}

func TestRetriesOfManyRefusedCallsSlowDown(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		s := w.node(t, func(_ int, w http.ResponseWriter, _ *http.Request) { problem(w, api.CodeTooMany) })
		c := w.client(t, client.Options{Endpoints: []string{s.URL}, Timeout: 10 * time.Second})
		var calls sync.WaitGroup
		for range 100 {
			calls.Go(func() { _ = rowCalls()["get"](t.Context(), c) })
		}
		calls.Wait()
		if asked := len(s.asked()); asked < 1000 || asked > 1400 { // each once a second, and the budget
			t.Errorf("%d requests", asked)
		}
	})
}

// Other clients share the reverse proxy's rotation, so requests at fixed intervals may never reach the frozen node.
func TestCallLeavesAFrozenNodeBehindAReverseProxyThatRotatesRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		const frozen = 2
		var mu sync.Mutex
		var last time.Time
		var turn, calls int
		pick := func(r *http.Request) int {
			mu.Lock()
			defer mu.Unlock()
			turn++
			if time.Since(last) > 0 { // the other clients have completed the round
				turn = 0
			}
			last = time.Now()
			if r.URL.Path != "/cluster/status" {
				return turn % 3
			}
			calls++
			if calls == 2 {
				return frozen
			}
			return 0
		}
		srv := w.server(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			if pick(r) == frozen {
				<-r.Context().Done()
				return
			}
			status := api.LocalStatus{Node: "a", Incarnation: incarnation("a"), ClusterID: api.ClusterID{1}, Ready: true}
			for _, id := range []string{"a", "b", "c"} {
				status.Members = append(status.Members, "http://"+id+".invalid:1")
			}
			if err := json.NewEncoder(out).Encode(status); err != nil {
				t.Log(err)
			}
		}))
		t.Cleanup(srv.Close)
		c := w.client(t, client.Options{Endpoints: []string{srv.URL}})
		for range 2 {
			began := time.Now()
			_, err := c.Status(t.Context())
			if took := time.Since(began); err != nil || took > 2500*time.Millisecond {
				t.Errorf("the call took %s: %v", took, err)
			}
			<-time.After(12 * time.Second)
		}
	})
}

func TestIdleClientLeavesACutOffNodeThatItsBalancerHasDropped(t *testing.T) {
	t.Parallel()
	for _, streams := range []bool{false, true} {
		inSite(t, []int{1, 2, 3}, func(s *site) {
			s.locked(func() { s.down = []string{addressOf(2), addressOf(3)} })
			c := s.client(client.Options{Streams: streams})
			put(s.T, c, "t")
			seen := s.watch(c)
			s.silence(cutsFirstOff)
			s.locked(func() { s.down = []string{addressOf(1)} })
			<-time.After(10 * time.Second)
			began := time.Now()
			put(s.T, c, "t")
			if took := time.Since(began); took > 2*time.Second {
				s.Errorf("streams %t: the write took %s", streams, took)
			}
			s.expectSeen(seen, "k", time.Second)
		})
	}
}
