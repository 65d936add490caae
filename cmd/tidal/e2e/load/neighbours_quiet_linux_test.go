package load_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

const (
	neighbourTable = "app"
	neighbourTTL   = 5 * time.Second
	neighbourList  = 3 // MiB
)

// neighbour is a modest application in a table of its own. It keeps a lock and a watch, and writes and lists through
// every node without retries.
type neighbour struct {
	mu             sync.Mutex
	acked, watched uint64 // the last revisions
	slowest        time.Duration
	failures       map[string]error // the last of each activity
}

// startNeighbour runs a neighbour until the test ends. The lock and the watch use cl.
func startNeighbour(t *testing.T, c *rig.Cluster, cl *client.Client) *neighbour {
	t.Helper()
	ctx := t.Context()
	listed, err := cl.Put(ctx, neighbourTable, "listed", noise(api.MaxValue), client.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// Each case has a lock of its own, and so need not wait for that of the case before to expire.
	lock, err := cl.Lock(ctx, neighbourTable, t.Name(), client.LockOptions{TTL: neighbourTTL})
	if err != nil {
		t.Fatal(err)
	}
	n := &neighbour{watched: listed.Index, failures: map[string]error{}}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { n.hold(ctx, lock) })
	running.Go(func() { n.watch(ctx, cl, listed) })
	for _, url := range c.URLs() {
		once, err := client.New(client.Options{Endpoints: []string{url}, TLS: c.TLS, Once: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(once.Close)
		repeatUntilEnd(t, 50*time.Millisecond, func() { n.write(ctx, once) })
		repeatUntilEnd(t, 2*time.Second, func() { n.list(ctx, once) })
	}
	return n
}

// repeatUntilEnd calls f in the background, with a pause before each call, until the test ends.
func repeatUntilEnd(t *testing.T, pause time.Duration, f func()) {
	t.Helper()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for pauseUnlessDone(t.Context(), pause) {
			f()
		}
	})
}

// pauseUnlessDone reports whether the whole pause has passed.
func pauseUnlessDone(ctx context.Context, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-ctx.Done():
		return false
	}
}

func (n *neighbour) note(activity string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil {
		n.failures[activity] = err
	}
}

func (n *neighbour) hold(ctx context.Context, lock *client.Lock) {
	held, cancel := lock.Context(ctx)
	defer cancel()
	<-held.Done()
	n.note("lock", context.Cause(held))
	_ = lock.Unlock(ctx) // ends the renewals; the lease expires if this fails
}

func (n *neighbour) watch(ctx context.Context, cl *client.Client, last api.Version) {
	for r, err := range cl.Watch(ctx, neighbourTable, client.WatchOptions{After: last}) {
		n.note("watch", err)
		if len(r.Changes) == 0 {
			continue
		}
		if r.Version.Index != last.Index+1 {
			n.note("watch", fmt.Errorf("version %s follows %s", r.Version, last))
		}
		last = r.Version
		n.mu.Lock()
		n.watched = last.Index
		n.mu.Unlock()
	}
}

func (n *neighbour) write(ctx context.Context, cl *client.Client) {
	begun := time.Now()
	version, err := cl.Put(ctx, neighbourTable, "written", []byte("value"), client.WriteOptions{})
	took := time.Since(begun)
	n.note("write", err)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.acked = max(n.acked, version.Index)
	n.slowest = max(n.slowest, took)
}

func (n *neighbour) list(ctx context.Context, cl *client.Client) {
	gets := slices.Repeat([]api.Operation{{Prefix: "listed", Get: true}}, neighbourList)
	_, err := cl.Txn(ctx, neighbourTable, api.Txn{Then: gets}, client.BatchOptions{})
	n.note("list", err)
}

// awaitWatchedWrite waits until the watch has a revision after the last acknowledged one, so that writes that hang
// are noticed too.
func (n *neighbour) awaitWatchedWrite() error {
	n.mu.Lock()
	acked := n.acked
	n.mu.Unlock()
	return rig.Poll(rig.Patience, func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.watched <= acked {
			return fmt.Errorf("it is at revision %d, and the writes are at %d", n.watched, n.acked)
		}
		return nil
	})
}

// report returns the slowest write and the violations since the last report.
func (n *neighbour) report() (slowest time.Duration, violations []string) {
	n.note("watch", n.awaitWatchedWrite())
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, activity := range slices.Sorted(maps.Keys(n.failures)) {
		violations = append(violations, fmt.Sprintf("the neighbour's %s failed: %v", activity, n.failures[activity]))
	}
	slowest = n.slowest
	n.slowest = 0
	clear(n.failures)
	return slowest, violations
}
