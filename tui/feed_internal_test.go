package tui

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/kit/duration"
)

// nodes is a scripted cluster of three nodes.
type nodes struct {
	Source

	mu     sync.Mutex
	down   map[string]bool          // unreachable endpoints
	slow   map[string]time.Duration // response delay by endpoint
	asked  map[string]int
	events map[string]chan api.Event
	begun  time.Time
	silent int64  // milliseconds since each heartbeat
	apart  string // partitioned node
}

var errAway = errors.New("connection refused")

func newNodes() *nodes {
	n := &nodes{down: map[string]bool{}, slow: map[string]time.Duration{}, asked: map[string]int{}, events: map[string]chan api.Event{}, begun: time.Now()}
	for _, id := range []string{"a", "b", "c"} {
		n.events["http://"+id] = make(chan api.Event)
	}
	return n
}

func (n *nodes) set(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *nodes) Endpoints() []string { return []string{"http://b", "http://c"} }

func (n *nodes) answers(ctx context.Context, endpoint string) error {
	n.mu.Lock()
	away, slow := n.down[endpoint], n.slow[endpoint]
	n.asked[endpoint]++
	n.mu.Unlock()
	if away {
		return errAway
	}
	select {
	case <-time.After(slow):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *nodes) Window(ctx context.Context, endpoint string, _ api.TableQuery) (api.Status, error) {
	if err := n.answers(ctx, endpoint); err != nil {
		return api.Status{}, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	s := api.Status{Node: endpoint[7:], MetaLeader: "a", Window: &api.Window{Total: 1, Writes: new(5.0)}, Tables: []api.Table{{Name: "t", ID: 2, Writes: new(5.0)}}}
	for _, id := range []string{"a", "b", "c"} {
		l := &api.Lease{Node: id, Incarnation: incarnation(id, 1), Address: "http://" + id}
		silent := n.silent
		if id != s.Node && (id == n.apart || s.Node == n.apart) {
			silent = 9000
		}
		s.Members = append(s.Members, api.Member{Node: id, Voter: true, Live: true, Lease: l, Address: "http://" + id, Silent: &silent})
	}
	return s, nil
}

func (n *nodes) Brief(ctx context.Context, endpoint string) (api.LocalStatus, error) {
	err := n.answers(ctx, endpoint)
	count := uint64(time.Since(n.begun).Seconds() * 100)
	return api.LocalStatus{
		Node: endpoint[7:], Incarnation: incarnation(endpoint[7:], 1), Ready: true,
		Process: &api.ProcessUsage{CPUSeconds: time.Since(n.begun).Seconds() / 4},
		Requests: api.RequestCounts{Answered: count, LongestMicros: 100_000, Buckets: []api.RequestBucket{
			{Bucket: api.BucketOf(1000), Count: count - count/2}, {Bucket: api.BucketOf(95_000), Count: count / 2},
		}},
	}, err
}

func (n *nodes) Events(ctx context.Context, endpoint, _ string, f func(api.Event)) error {
	n.mu.Lock()
	tell := n.events[endpoint]
	n.mu.Unlock()
	if err := n.answers(ctx, endpoint); err != nil {
		return err
	}
	for {
		select {
		case e, ok := <-tell:
			if !ok {
				<-ctx.Done() // no more events
				return ctx.Err()
			}
			if e.Kind == "" {
				return errAway
			}
			f(e)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// withFeed runs a feed in virtual time.
func withFeed(t *testing.T, f func(n *nodes, x *feed)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := newNodes()
		ctx, cancel := context.WithCancelCause(t.Context())
		x := newFeed(n, "prod", DefaultInterval)
		x.run(ctx)
		f(n, x)
		cancel(nil)
		x.tasks.Wait()
	})
}

// within waits for a condition and returns how long that took.
func within(t *testing.T, d time.Duration, what string, f func() bool) time.Duration {
	t.Helper()
	begun := time.Now()
	for !f() {
		if time.Since(begun) > d {
			t.Fatalf("%s: not within %v", what, d)
		}
		<-time.After(10 * time.Millisecond)
	}
	return time.Since(begun)
}

func TestFeedAsksMetadataLeader(t *testing.T) {
	withFeed(t, func(n *nodes, x *feed) {
		now := func() Picture { return x.snapshot(time.Now()) }
		within(t, time.Second, "the leader's answer", func() bool { return now().From == "http://a" })
		within(t, 5*time.Second, "what each node says", func() bool {
			p := now()
			return len(p.Locals) == 3 && p.Locals["c"].Rate > 99 && p.Locals["c"].Rate < 101
		})
		if cpu := now().Locals["c"].CPU; !(cpu > 0.24 && cpu < 0.26) {
			t.Errorf("a node that uses a quarter of a core uses %v", cpu)
		}
		if p99 := now().Locals["a"].P99; p99 < 0.09 || p99 > 0.1 {
			t.Errorf("the 99th percentile is %v s", p99)
		}
		n.set(func() { n.slow["http://a"] = time.Hour })
		took := within(t, time.Second, "another's answer", func() bool { return now().From != "http://a" })
		if took > DefaultInterval+2*hedgeAfter {
			t.Errorf("a node that hangs held the answer up for %v", took)
		}
		<-time.After(3 * time.Second)
		if p := now(); p.stale() || p.Locals["a"].Err == "" || p.Now.Sub(p.Locals["b"].At) > time.Second {
			t.Errorf("while a hangs: status %v old, a %+v, b %v old", p.age(), p.Locals["a"].Err, p.Now.Sub(p.Locals["b"].At))
		}
	})
}

// TestFeedLeavesANodeWithoutQuorum, although that node answers first and names itself as the leader.
func TestFeedLeavesANodeWithoutQuorum(t *testing.T) {
	withFeed(t, func(n *nodes, x *feed) {
		from := func() string { return x.snapshot(time.Now()).From }
		within(t, time.Second, "the leader's answer", func() bool { return from() == "http://a" })
		n.set(func() { n.apart = "a" })
		within(t, time.Second, "an answer of the majority", func() bool { return from() != "http://a" })
		n.set(func() { n.slow["http://b"], n.slow["http://c"] = time.Hour, time.Hour })
		within(t, time.Second, "the only answer", func() bool { return from() == "http://a" })
	})
}

// The feed recovers after a minute without any node.
func TestFeedRecoversAfterOutageOfAllNodes(t *testing.T) {
	withFeed(t, func(n *nodes, x *feed) {
		within(t, time.Second, "an answer", func() bool { return x.snapshot(time.Now()).Status != nil })
		n.set(func() { n.down["http://a"], n.down["http://b"], n.down["http://c"] = true, true, true })
		<-time.After(time.Minute)
		p := x.snapshot(time.Now())
		if p.Status == nil || !p.stale() || p.Tries < 20 || !strings.Contains(p.Err, "refused") {
			t.Errorf("after a minute: %d tries, %q, %v old", p.Tries, p.Err, p.age())
		}
		n.set(func() { n.down["http://c"] = false })
		within(t, maxBackoff+500*time.Millisecond, "an answer again", func() bool { p := x.snapshot(time.Now()); return !p.stale() && p.Tries == 0 })
	})
}

// Overdue heartbeats speed up polling, so that an outage shows within a
// second.
func TestOverdueHeartbeatsSpeedUpPolling(t *testing.T) {
	withFeed(t, func(n *nodes, x *feed) {
		rate := func() int {
			n.mu.Lock()
			before := n.asked["http://a"]
			n.mu.Unlock()
			<-time.After(10 * time.Second)
			n.mu.Lock()
			defer n.mu.Unlock()
			return n.asked["http://a"] - before
		}
		<-time.After(time.Second)
		usual := rate()
		n.set(func() { n.silent = 300 })
		if late := rate(); late < usual+30 {
			t.Errorf("asked %d times, and %d times while a node is late", usual, late)
		}
	})
}

// No cluster event is lost or duplicated when a stream ends.
func TestFeedLosesNoEventWhenStreamChanges(t *testing.T) {
	withFeed(t, func(n *nodes, x *feed) {
		within(t, 2*time.Second, "the streams", func() bool { return len(x.snapshot(time.Now()).Locals) == 3 })
		<-time.After(time.Second)
		number := 0
		tell := func(from string, kind api.EventKind, why string) {
			number++
			n.events["http://"+from] <- api.Event{ID: fmt.Sprint(number), Time: time.Now(), Node: from, Kind: kind, Member: "x", Why: why}
			<-time.After(10 * time.Millisecond)
		}
		tell("b", api.EventHeartbeat, "")
		for _, from := range []string{"b", "a", "c"} {
			tell(from, api.EventLeaseEnded, "first")
		}
		tell("c", api.EventSnapshot, "own")
		n.events["http://b"] <- api.Event{} // it breaks off
		close(n.events["http://b"])
		n.set(func() { n.down["http://b"] = true })
		<-time.After(10 * time.Millisecond)
		for _, from := range []string{"a", "c"} {
			tell(from, api.EventLease, "second")
		}
		var got []string
		for _, e := range x.snapshot(time.Now()).Events {
			got = append(got, e.Why)
		}
		if strings.Join(got, " ") != "first own second" {
			t.Errorf("told: %q", got)
		}
	})
}

func TestAmountsAreShort(t *testing.T) {
	for n, want := range map[float64]string{0: "0", 1: "1", 999: "999", 999.6: "1.0k", 1234: "1.2k", 99949: "99.9k", 120400: "120k", 1e18: "1.0E", 1e300: "1e300", 0.25: "0.2", math.Inf(1): "-"} {
		if got := amount(n); got != want || len(got) > 5 {
			t.Errorf("%v is %q, want %q", n, got, want)
		}
	}
	for d, want := range map[time.Duration]string{-1: "-", 0: "0s", 900 * time.Microsecond: "900µs", 4200 * time.Microsecond: "4.2ms", 3 * time.Second: "3.0s", 90 * time.Second: "90s", 25 * time.Hour: "25h", 99 * time.Hour: "4d"} {
		if got := duration.Compact(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
}

func TestDataTurnsStaleOnlyAfterMissedPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 10 * time.Second
		n := newNodes()
		x := newFeed(n, "prod", interval)
		x.run(t.Context())
		t.Cleanup(x.tasks.Wait)
		<-time.After(2*interval - time.Millisecond)
		p := x.snapshot(time.Now())
		if p.stale() {
			t.Errorf("the status is stale after %v", p.age())
		}
		for _, r := range p.nodes(&theme{}) {
			if r.rate != 100 {
				t.Errorf("node %s has %v requests/s, want 100", r.id, r.rate)
			}
		}
		n.set(func() { n.down = map[string]bool{"http://a": true, "http://b": true, "http://c": true} })
		<-time.After(time.Second)
		p = x.snapshot(time.Now())
		if !p.stale() {
			t.Error("the status is current after a missed poll")
		}
	})
}
