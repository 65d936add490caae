package scale_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/sleep"
)

const (
	steadyRate = 200             // requests a second, of which every fifth writes
	p99Window  = 5 * time.Second // the time that one p99 covers
	usualFor   = 6 * p99Window   // the time from which the usual p99 is taken
)

// steadyClients send requests at a fixed rate, however slow the answers are, and repeat none. Like a load balancer, they
// spread them over all nodes whose /health answers 200.
type steadyClients struct {
	c      *rig.Cluster
	tables []string
	rows   int // that were preloaded

	mu       sync.Mutex
	answered []steadyRequest
	healthy  []int // the positions of the nodes that get requests
}

type steadyRequest struct {
	path, value string // a read has no value
	node        int
	began       time.Time
	took        time.Duration
}

// start sends requests until stop is called. A request that is refused fails the test.
func (s *steadyClients) start(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup

	s.probeHealth()
	running.Go(func() {
		for sleep.For(ctx, rig.HealthEvery) {
			s.probeHealth()
		}
	})

	running.Go(func() {
		tick := time.NewTicker(time.Second / steadyRate)
		defer tick.Stop()
		for n := 0; ctx.Err() == nil; n++ {
			<-tick.C
			running.Go(func() {
				if err := s.send(n); err != nil {
					t.Error(err)
				}
			})
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (s *steadyClients) probeHealth() {
	var healthy []int
	for node := range s.c.Nodes {
		answer, err := s.c.Call(node, http.MethodGet, "/health", "", nil)
		if err == nil && answer.Status == http.StatusOK {
			healthy = append(healthy, node)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.healthy = healthy
}

// drawHealthyNode draws at random. In strict turns over five nodes, every write would go to the same one.
func (s *steadyClients) drawHealthyNode() (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.healthy) == 0 {
		return 0, errors.New("no node is healthy")
	}

	return s.healthy[mathrand.IntN(len(s.healthy))], nil
}

func (s *steadyClients) send(n int) error {
	method := http.MethodGet
	r := steadyRequest{path: rig.PreloadedPath(s.tables, mathrand.IntN(s.rows))}
	if n%5 == 0 {
		value := make([]byte, rig.PreloadedBytes)
		rand.Read(value)
		method = http.MethodPut
		r = steadyRequest{path: rig.PreloadedPath(s.tables, s.rows+n), value: string(value)}
	}

	var err error
	if r.node, err = s.drawHealthyNode(); err != nil {
		return err
	}

	r.began = time.Now()
	a, err := s.c.Call(r.node, method, r.path, r.value, nil)
	r.took = time.Since(r.began)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, r.path, err)
	}
	if a.Status/100 != 2 {
		return fmt.Errorf("%s %s: %s", method, r.path, a)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answered = append(s.answered, r)
	return nil
}

// settle returns the usual p99, once it does not fall any more: the preload leaves compactions behind. The median of the
// windows counts, so that one stall of the machine does not make the goal easy.
func (s *steadyClients) settle() time.Duration {
	measure := func() time.Duration {
		began := time.Now()
		rig.Pause(usualFor)
		return rig.Median(s.p99s(began, usualFor))
	}
	earlier := measure()
	usual := measure()
	for usual < earlier*4/5 {
		earlier = usual
		usual = measure()
	}
	return usual
}

// p99s returns the p99 of each window of a period.
func (s *steadyClients) p99s(from time.Time, length time.Duration) (all []time.Duration) {
	for offset := time.Duration(0); offset < length; offset += p99Window {
		all = append(all, s.p99(from.Add(offset), p99Window))
	}
	return all
}

func (s *steadyClients) p99(from time.Time, length time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	var latencies []time.Duration
	for _, r := range s.answered {
		if !r.began.Before(from) && r.began.Sub(from) < length {
			latencies = append(latencies, r.took)
		}
	}
	return rig.P99(latencies)
}

// timeAbove returns the length of those windows of a period whose p99 is above a limit.
func (s *steadyClients) timeAbove(limit time.Duration, from time.Time, length time.Duration) time.Duration {
	slow := slices.DeleteFunc(s.p99s(from, length), func(p99 time.Duration) bool { return p99 <= limit })
	return time.Duration(len(slow)) * p99Window
}

// expectWrites reads each acknowledged write back.
func (s *steadyClients) expectWrites(t *testing.T) {
	t.Helper()
	for _, r := range s.answered {
		if r.value == "" {
			continue
		}
		if a := s.c.Must(t, 0, http.MethodGet, r.path, "", nil); string(a.Body) != r.value {
			t.Fatalf("%s is lost: status %d with %d other bytes", r.path, a.Status, len(a.Body))
		}
	}
}

// expectAnswersOfAllNodes proves that the joiners' clients have been measured too.
func (s *steadyClients) expectAnswersOfAllNodes(t *testing.T) {
	t.Helper()

	for position, node := range s.c.Nodes {
		if !slices.ContainsFunc(s.answered, func(r steadyRequest) bool { return r.node == position }) {
			t.Errorf("node %s has answered no request", node.ID)
		}
	}
}

// writeCount returns the number of acknowledged writes, each of which has added a row.
func (s *steadyClients) writeCount() int {
	return len(slices.DeleteFunc(slices.Clone(s.answered), func(r steadyRequest) bool { return r.value == "" }))
}
