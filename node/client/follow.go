package client

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"tidal/node/unstable/sleep"
)

const (
	followEvery = time.Second // between two probes of the node in use
	probeLimit  = time.Second // after which a node counts as silent
)

// follower implements Options.Follow.
type follower struct {
	c       *Client
	members []string // only run uses it
	stop    context.CancelFunc
	done    chan struct{}

	mu       sync.Mutex
	attempts map[*attempt]struct{}
}

// attempt is a request that is safe to repeat at another node.
type attempt struct {
	endpoint string
	cancel   context.CancelCauseFunc
}

func newFollower(c *Client) *follower {
	return &follower{c: c, done: make(chan struct{}), attempts: map[*attempt]struct{}{}}
}

//nolint:contextcheck,nolintlint // New takes no context
func (f *follower) start() {
	var ctx context.Context
	ctx, f.stop = context.WithCancel(context.Background()) //nolint:forbidigo // it lives as long as the client
	go f.run(ctx)
}

func (f *follower) close() {
	f.stop()
	<-f.done
}

// run probes the node in use, and all nodes whenever that one is not ready or tells of other members.
func (f *follower) run(ctx context.Context) {
	defer close(f.done)
	f.c.preferred.Store(rand.Int64N(int64(len(f.c.endpoints)))) //nolint:gosec // many clients begin at different nodes
	for {
		route := f.c.route()
		used := f.probe(ctx, route[f.c.preferred.Load()%int64(len(route))])
		if used.rank() != rankReady || !slices.Equal(f.c.usable(used.status.Members), f.members) {
			f.survey(ctx, &used)
		}
		if !sleep.For(ctx, followEvery) {
			return
		}
	}
}

func (f *follower) probe(ctx context.Context, address string) probe {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	status, err := f.c.Brief(ctx, address)
	return probe{address, status, err}
}

// survey probes the other nodes, and orders all of them, the best first.
func (f *follower) survey(ctx context.Context, used *probe) {
	if used.rank() == rankReady {
		f.members = f.c.usable(used.status.Members)
	}
	others := slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.c.endpoints, f.members))))
	others = slices.DeleteFunc(others, func(address string) bool { return address == used.address })
	answers := make(chan probe, len(others))
	var probes sync.WaitGroup
	for _, address := range others {
		probes.Go(func() { answers <- f.probe(ctx, address) })
	}
	all := []probe{*used}
	for range others {
		all = append(all, <-answers)
	}
	probes.Wait()
	slices.SortStableFunc(all, func(a, b probe) int { return cmp.Compare(b.rank(), a.rank()) })
	order := make([]string, len(all))
	for i := range all {
		order[i] = all[i].address
	}
	f.c.chosen.Store(&order)
	f.c.preferred.Store(0)
	if len(f.members) == 0 { // no node is ready, and the endpoints may not be all
		f.members = f.c.usable(all[0].status.Members)
	}
	if all[0].rank() == rankReady && used.rank() == rankFailed {
		f.abandon(used.address)
	}
}

// whileHeard returns the context of an attempt, which ends if its node falls silent while another is ready.
func (f *follower) whileHeard(ctx context.Context, endpoint string) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	a := &attempt{endpoint, cancel}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.attempts[a] = struct{}{}
	return ctx, func() {
		cancel(nil)
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.attempts, a)
	}
}

func (f *follower) abandon(endpoint string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for a := range f.attempts {
		if a.endpoint == endpoint {
			a.cancel(&timeoutError{probeLimit})
		}
	}
}
