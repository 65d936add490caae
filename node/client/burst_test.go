package client_test

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

const burstSize = 300

// burst makes many calls at once, and returns the time until the last has ended.
func burst(call func(key string)) time.Duration {
	began := time.Now()
	var calls sync.WaitGroup
	for i := range burstSize {
		calls.Go(func() { call(strconv.Itoa(i)) })
	}
	calls.Wait()
	return time.Since(began)
}

// farClient returns a client whose connections take a time to open, and the count of its dials.
func (s *site) farClient(o client.Options, delay time.Duration) (*client.Client, *atomic.Int64) {
	dials := new(atomic.Int64)
	o.Endpoints = urlsOf(1)
	o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		dials.Add(1)
		select {
		case <-time.After(delay):
			return s.dialer(0)(ctx, network, address)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	c, err := client.New(o)
	s.check(err)
	s.Cleanup(c.Close)
	return c, dials
}

func TestBurstOfFirstWritesOpensFewConnections(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{50 * time.Millisecond, 800 * time.Millisecond} {
		inSite(t, []int{1}, func(s *site) {
			c, dials := s.farClient(client.Options{Streams: true, Conns: 4}, delay)
			burst(func(key string) {
				if _, err := c.Put(s.Context(), "t", key, nil, client.WriteOptions{}); err != nil {
					s.Error(err)
				}
			})
			if reads := s.sentByClients("rows/tidal-position"); reads != 1 || dials.Load() > 15 {
				s.Errorf("with dials of %s: %d reads of a position, and %d connections", delay, reads, dials.Load())
			}
		})
	}
}

func TestBurstLeavesANodeThatOpensNoStream(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1, 2, 3}, func(s *site) {
		s.silence(func(l *link) bool { return l.from == 0 && l.to == 1 })
		c := s.client(client.Options{Streams: true, Conns: 4}, 1, 2, 3)
		took := burst(func(key string) {
			if _, err := c.Get(s.Context(), "t", key, client.ReadOptions{}); api.CodeOf(err) != api.CodeRowNotFound {
				s.Error(err)
			}
		})
		if took > 3*time.Second {
			s.Errorf("the reads took %s", took)
		}
	})
}

func TestCallsInTurnUseHTTPWhileAStreamDoesNotOpen(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		s.silence(func(l *link) bool { return bytes.Contains(l.sent, []byte("/v1/stream")) })
		c := s.client(client.Options{Streams: true, Conns: 1}, 1)
		began := time.Now()
		for range 3 {
			put(s.T, c, "t")
		}
		if took := time.Since(began); took > 2*time.Second {
			s.Errorf("the writes took %s", took)
		}
	})
}

func TestWriteHasTimeForItsOwnPositionIfAnotherFetchHangs(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c := s.client(client.Options{}, 1)
		s.silence(func(l *link) bool { return l.from == 0 })
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { put(s.T, c, "t") })
		<-time.After(10 * time.Millisecond)
		s.silence(nil) // the first write's request stays lost

		ctx, cancel := context.WithTimeout(s.Context(), 400*time.Millisecond)
		defer cancel()
		_, err := c.Put(ctx, "t", "k", nil, client.WriteOptions{})
		s.check(err)
	})
}

func TestBurstOfWritesToAMissingTableFailsAtOnce(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c, _ := s.farClient(client.Options{}, 50*time.Millisecond)
		took := burst(func(key string) {
			if _, err := c.Put(s.Context(), "missing", key, nil, client.WriteOptions{}); api.CodeOf(err) != api.CodeTableNotFound {
				s.Error(err)
			}
		})
		if took > time.Second {
			s.Errorf("the writes took %s", took)
		}
	})
}
