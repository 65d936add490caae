//go:build unix

package client_test

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

const megabyte = 1_000_000

// slowClient returns a client of the first node behind a link of 100 KB/s.
func (s *site) slowClient(o client.Options) (*client.Client, *inmemory.SlowLink) {
	slow := &inmemory.SlowLink{}
	o.Endpoints = urlsOf(1)
	o.Dial = slow.Over(s.T, s.dialer(0))
	c, err := client.New(o)
	s.check(err)
	s.Cleanup(c.Close)
	return c, slow
}

// roundTrip creates a row of a megabyte, and reads it. The write fails if it is applied twice.
func (s *site) roundTrip(c *client.Client, key string) {
	if _, err := c.Put(s.Context(), "t", key, make([]byte, megabyte), client.WriteOptions{IfAbsent: true}); err != nil {
		s.Errorf("put: %v", err)
	}
	if row, err := c.Get(s.Context(), "t", key, client.ReadOptions{}); len(row.Value) != megabyte {
		s.Errorf("get: %d bytes, %v", len(row.Value), err)
	}
}

func TestSlowTransfersOutlastTheDefaultTimeoutAndAreSentOnce(t *testing.T) {
	t.Parallel()
	for _, streams := range []bool{false, true} {
		inSite(t, []int{1}, func(s *site) {
			c, slow := s.slowClient(client.Options{Streams: streams})
			var calls sync.WaitGroup
			for i := range 4 {
				calls.Go(func() { s.roundTrip(c, strconv.Itoa(i)) })
			}
			calls.Wait()
			if carried := slow.Up.Carried.Load() + slow.Down.Carried.Load(); carried > 8.5*megabyte {
				s.Errorf("streams %t: the link has carried %d bytes", streams, carried)
			}
		})
	}
}

func TestChosenTimeoutEndsASlowAnswerThatIsNotCalledSilent(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		s.roundTrip(s.client(client.Options{}, 1), "k")
		var told string
		c, _ := s.slowClient(client.Options{Timeout: 5 * time.Second, Slow: func(reason string) { told = reason }})
		if _, err := c.Get(s.Context(), "t", "k", client.ReadOptions{}); err == nil || !strings.Contains(told, "progress") {
			s.Errorf("the call ended with %v, and its user was told %q", err, told)
		}
	})
}

func TestRequestThatIsCutHalfwayIsRepeated(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for _, streams := range []bool{false, true} {
		inSite(t, []int{1}, func(s *site) {
			c, slow := s.slowClient(client.Options{Streams: streams})
			slow.Up.Cuts.Store(1)
			slow.Down.Cuts.Store(1)
			s.roundTrip(c, "k")
			if slow.Up.Cuts.Load() > 0 || slow.Down.Cuts.Load() > 0 {
				s.Error("a direction was not cut")
			}
			slow.Up.Cuts.Store(20)
			if _, err := c.Put(s.Context(), "t", "k", make([]byte, megabyte), client.WriteOptions{}); err == nil {
				s.Error("an upload that is always cut was repeated 20 times")
			}
		})
	}
}

// A restore and an import send their rows in this way. The upload outlasts api.Patience.
func TestLoadPassesASlowLink(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c, _ := s.slowClient(client.Options{})
		_, _, err := c.PutTable(s.Context(), "restored", api.TableSettings{NoHistory: true})
		s.check(err)
		s.check(c.BeginLoad(s.Context(), "restored"))
		row := api.Change{
			Key:   "k",
			Value: []byte(strings.Repeat("v", megabyte)),
			Head:  &api.RowHead{Created: 2, Modified: 2, Writes: 1},
		}
		s.check(c.Load(s.Context(), "restored", api.AppendChange(nil, &row)))
	})
}

// The client's node is healthy, and sends heartbeats while the write waits for an owner.
func TestLargeWriteToATableWithoutAQuorumEndsOnTime(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1, 2, 3}, func(s *site) {
		c := s.client(client.Options{}, 1, 2, 3)
		_, _, err := c.PutTable(s.Context(), "single", api.TableSettings{Replicas: 1, NoHistory: true})
		s.check(err)
		put(s.T, c, "single")
		table, err := c.Table(s.Context(), "single")
		s.check(err)
		owner, err := strconv.Atoi(strings.TrimPrefix(table.Owner, "n"))
		s.check(err)
		s.silence(func(l *link) bool { return l.from == owner || l.to == owner })
		began := time.Now()
		_, err = c.Put(s.Context(), "single", "k", make([]byte, 50_000), client.WriteOptions{})
		if took := time.Since(began); err == nil || took > client.DefaultTimeout+time.Second {
			s.Errorf("the write ended after %s with %v", took, err)
		}
	})
}
