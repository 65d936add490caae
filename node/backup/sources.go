package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	// probeGrace is the wait for the other nodes once one has answered. Later ones still become sources.
	probeGrace = 200 * time.Millisecond
	// stallAfter is the time without a row after which a source is probed, and the time in which it must answer.
	stallAfter = time.Second
)

// errStalled ends a read from a node that has frozen or was cut off.
var errStalled = errors.New("the node has stopped answering")

// source is an address at which a node of the cluster may answer.
type source struct {
	address string
	node    string // "" unless it answers
	ready   bool
	demoted bool  // it has failed at a table that another source could read
	probing bool  // a probe is under way
	err     error // why it does not answer
}

// grade is 0 for a healthy source, and higher for others.
func (s *source) grade() int {
	switch {
	case s.demoted:
		return 2
	case !s.ready:
		return 1
	}
	return 0
}

// sources probes the client's endpoints and the members' addresses in the background. Only an address that has answered
// is used, so one that is frozen or unreachable costs no time.
type sources struct {
	cl      *client.Client
	probes  sync.WaitGroup
	changed chan struct{} // signals the end of a probe

	mu  sync.Mutex
	all []*source
}

func newSources(cl *client.Client) *sources { return &sources{cl: cl, changed: make(chan struct{}, 1)} }

// probe starts a probe of each address that does not answer, or is not ready.
func (ss *sources) probe(ctx context.Context, status *api.Status) {
	addresses := ss.cl.Endpoints()
	cluster := status.ClusterID
	for _, m := range status.Members {
		addresses = append(addresses, m.Address)
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, address := range addresses {
		if !slices.ContainsFunc(ss.all, func(s *source) bool { return s.address == address }) {
			ss.all = append(ss.all, &source{address: address})
		}
	}
	for _, s := range ss.all {
		if !s.probing && !s.ready {
			s.probing = true
			ss.probes.Go(func() { ss.ask(ctx, s.address, cluster) })
		}
	}
}

// ask probes one address. Through a tunnel, an advertised address may lead to another cluster.
func (ss *sources) ask(ctx context.Context, address string, cluster api.ClusterID) {
	local, err := ss.cl.Brief(ctx, address)
	if err == nil && local.ClusterID != cluster {
		err = fmt.Errorf("%s belongs to another cluster, with id %s", address, local.ClusterID)
	}
	if err != nil {
		local = api.LocalStatus{}
	}
	ss.update(address, func(s *source) {
		s.node = local.Node
		s.ready = local.Ready
		s.probing = false
		s.err = err
	})
	select {
	case ss.changed <- struct{}{}:
	default:
	}
}

func (ss *sources) update(address string, change func(*source)) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, s := range ss.all {
		if s.address == address {
			change(s)
		}
	}
}

// where returns copies of the sources for which keep is true.
func (ss *sources) where(keep func(*source) bool) (out []source) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for _, s := range ss.all {
		if keep(s) {
			out = append(out, *s)
		}
	}
	return out
}

// answering returns the sources that answer, the healthy ones first.
func (ss *sources) answering() []source {
	all := ss.where(func(s *source) bool { return s.node != "" })
	slices.SortStableFunc(all, func(a, b source) int { return a.grade() - b.grade() })
	return all
}

// await waits for the probes: up to limit for the first answer, and then up to probeGrace.
func (ss *sources) await(ctx context.Context, limit time.Duration) {
	end := time.After(limit)
	answered := false
	for len(ss.where(func(s *source) bool { return s.probing })) > 0 {
		if !answered && len(ss.answering()) > 0 {
			end = time.After(probeGrace)
			answered = true
		}
		select {
		case <-ss.changed:
		case <-end:
			return
		case <-ctx.Done():
			return
		}
	}
}

// lose stops the use of an address until it answers another probe.
func (ss *sources) lose(address string, err error) {
	ss.update(address, func(s *source) {
		s.node = ""
		s.ready = false
		s.err = err
	})
}

// demote makes an address the last resort.
func (ss *sources) demote(address string) { ss.update(address, func(s *source) { s.demoted = true }) }

// silence says why no source answers.
func (ss *sources) silence() string {
	first := ss.where(func(*source) bool { return true })[0]
	return reasonOf(cmp.Or(first.err, fmt.Errorf("%s does not answer", first.address)))
}

// watch returns a context that ends with errStalled if rows stops growing and the address does not answer a probe either.
// The only source is not given up: the client's timeout applies to it.
func (ss *sources) watch(ctx context.Context, address string, rows *atomic.Int64) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for seen := int64(0); sleep.For(ctx, stallAfter); seen = rows.Load() {
			if rows.Load() != seen || len(ss.answering()) < 2 {
				continue
			}
			limited, end := progress.WithTimeout(ctx, stallAfter)
			_, err := ss.cl.Brief(limited, address)
			end()
			if errors.Is(err, client.ErrUnreachable) && rows.Load() == seen {
				cancel(errStalled)
			}
		}
	})
	return ctx, func() { cancel(nil); watcher.Wait() }
}
