package client_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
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

func (s *site) putBurst(c *client.Client, table string) time.Duration {
	return burst(func(key string) {
		if _, err := c.Put(s.Context(), table, key, nil, client.WriteOptions{}); err != nil {
			s.Error(err)
		}
	})
}

func TestBurstsReadOnePositionForEachTableAndLifetime(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c, _ := s.farClient(client.Options{Streams: true}, 50*time.Millisecond)
		_, _, err := s.client(client.Options{}, 1).PutTable(s.Context(), "u", api.TableSettings{NoHistory: true})
		s.check(err)
		for range 2 {
			var bursts sync.WaitGroup
			bursts.Go(func() { s.putBurst(c, "t") })
			bursts.Go(func() { s.putBurst(c, "u") })
			bursts.Wait()
			<-time.After(6 * time.Minute)
		}
		if reads := s.sentByClients("rows/tidal-position"); reads != 4 {
			s.Errorf("%d reads of a position", reads)
		}
	})
}

func TestBurstOfFirstWritesOpensFewConnections(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{50 * time.Millisecond, 800 * time.Millisecond} {
		inSite(t, []int{1}, func(s *site) {
			c, dials := s.farClient(client.Options{Streams: true, Conns: 4}, delay)
			s.putBurst(c, "t")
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

func isStream(l *link) bool { return bytes.Contains(l.sent, []byte("/v1/stream")) }

func TestBurstTakesTurnsOverHTTPWhileAStreamDoesNotOpen(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		s.silence(isStream)
		c := s.client(client.Options{Streams: true, Conns: burstSize / 3}, 1)
		if took := s.putBurst(c, "t"); took > 2*time.Second {
			s.Errorf("the writes took %s", took)
		}
	})
}

func TestBurstThatIsShortOfTimeDoesNotWaitForItsTurn(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		s.silence(isStream)
		s.putBurst(s.client(client.Options{Streams: true, Conns: 4, Timeout: time.Second}, 1), "t")
	})
}

func TestCancelledWriteDoesNotWaitForTheFetchOfAnother(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c, _ := s.farClient(client.Options{}, 800*time.Millisecond)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { put(s.T, c, "t") })
		<-time.After(10 * time.Millisecond)

		ctx, cancel := context.WithCancel(s.Context())
		cancel()
		began := time.Now()
		_, err := c.Put(ctx, "t", "k", nil, client.WriteOptions{})
		if took := time.Since(began); !errors.Is(err, context.Canceled) || took > 100*time.Millisecond {
			s.Errorf("after %s: %v", took, err)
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

func TestWritesThatSharedAPositionReachARecreatedTable(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c, _ := s.farClient(client.Options{Streams: true}, 300*time.Millisecond)
		var change sync.WaitGroup
		defer change.Wait()
		change.Go(func() {
			<-time.After(400 * time.Millisecond) // the position is known, and the stream is not open yet
			s.recreateTable()
		})
		var failed atomic.Int64
		burst(func(key string) {
			if _, err := c.Put(s.Context(), "t", key, nil, client.WriteOptions{}); err != nil {
				failed.Add(1)
			}
		})
		if failed.Load() > 1 { // the write that read the position has seen the table go
			s.Errorf("%d writes failed", failed.Load())
		}
	})
}
