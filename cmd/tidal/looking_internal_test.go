//go:build unix

package main

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/looking"
)

// largeRowBytes is the size of the rows that a lossyConn cannot carry. All other messages of these tests are far smaller.
const largeRowBytes = 8000

// lossyConn is a connection that a node has dialled. While the network is lossy, it delivers nothing more after its
// first large answer.
type lossyConn struct {
	net.Conn

	isLossy   *atomic.Bool
	isBlocked bool
}

func (c *lossyConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if c.isLossy.Load() && n > largeRowBytes/4 {
			c.isBlocked = true
		}
		if err != nil {
			return 0, err
		}
		if !c.isBlocked {
			return n, nil
		}
	}
}

// newLossySite returns a site in which node b has the only replica of the tables plain and past, so that node a must
// forward every read. Each table has the row "large". While isLossy is set, no node can make a new connection.
func newLossySite(t *testing.T) (s *faultSite, isLossy *atomic.Bool) {
	t.Helper()
	isLossy = &atomic.Bool{}
	s = newFaultSite(t, "xyz", func(o *node.Options) {
		dial := o.Dial
		o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if isLossy.Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &lossyConn{Conn: conn, isLossy: isLossy}, nil
		}
	})

	s.do("tables create plain --no-history --replicas 1")
	s.do("tables create past --replicas 1 --history 1h")
	for _, table := range []string{"plain", "past"} {
		created, err := s.admin.Table(s.Context(), table)
		s.check(err)
		if created.Owner != "b" {
			s.do("tables move " + table + " --to b --from " + created.Owner)
		}
		s.do("rows put " + table + " large " + strings.Repeat("x", largeRowBytes))
	}
	return s, isLossy
}

// runForTwoSeconds runs a command line at node a, and interrupts it if it waits.
func (s *faultSite) runForTwoSeconds(line string) (said string, err error) {
	ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
	defer cancel()
	var out strings.Builder
	err = s.app(&out).runLine(ctx, strings.Fields("tidal "+line+" --cluster a"))
	return out.String(), err
}

func TestCommandThatReadsRowsCannotBlockAnApplication(t *testing.T) {
	for _, line := range []string{
		"rows get plain large", "rows list plain", "rows list past", "rows log past -o ndjson",
		"rows watch past --after 1 --limit 1", "rows revert past --to 1 --dry-run",
	} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, isLossy := newLossySite(t)
				answer, err := s.runForTwoSeconds(line)
				s.check(err)

				isLossy.Store(true)
				if said, _ := s.runForTwoSeconds(line); said == answer {
					t.Fatal("the network has carried the large answer")
				}

				s.check(s.put("a", "plain", time.Second))
				s.do("rows put past k v --cluster a --timeout 1s")

				cl := s.connectToNodeA()
				_, err = cl.Get(s.Context(), "plain", "k", client.ReadOptions{})
				s.check(err)

				// A write stays with the applications even if it is marked. The first one spares it a read of the position.
				_, err = cl.Put(s.Context(), "plain", "k", []byte("v"), client.WriteOptions{})
				s.check(err)
				_, err = cl.Put(looking.Mark(s.Context()), "plain", "k", []byte("v"), client.WriteOptions{})
				s.check(err)
			})
		})
	}
}

func (s *faultSite) connectToNodeA() *client.Client {
	c := s.contextOf("admin")
	c.Endpoints = []string{s.members["a"]}
	cl, err := s.app(&strings.Builder{}).Selector().TargetAt(c).ConnectWith(client.Options{Timeout: time.Second})
	s.check(err)
	s.Cleanup(cl.Close)
	return cl
}

// The command's watch comes first, so a shared feed would poll on the connection that the command then blocks.
func TestWatchOfACommandCannotBlockTheWatchOfAnApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, isLossy := newLossySite(t)
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()

		running.Go(func() {
			_ = s.app(&strings.Builder{}).runLine(ctx, strings.Fields("tidal rows watch past --cluster a")) // It ends with ctx.
		})
		s.pass(time.Second)

		var hasSeenChange atomic.Bool
		cl := s.connectToNodeA()
		running.Go(func() {
			for revision, err := range cl.Watch(ctx, "past", client.WatchOptions{}) {
				if err == nil && len(revision.Changes) > 0 {
					hasSeenChange.Store(true)
				}
			}
		})
		s.pass(time.Second)

		isLossy.Store(true)
		if _, err := s.runForTwoSeconds("rows get plain large"); err == nil {
			t.Fatal("the network has carried the large answer")
		}
		s.check(s.put("b", "past", time.Second))
		s.pass(time.Second)
		if !hasSeenChange.Load() {
			t.Error("the application has not seen the change")
		}
	})
}

// The heartbeats of many tables that are awake at once would fill a packet of the raft connection.
func TestBackupWakesTablesSlowlyOnlyIfFullPacketsAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, isLossy := newLossySite(t)
		s.do("tables remove plain --yes")
		s.do("tables remove past --yes")
		for i := range 70 {
			_, _, err := s.admin.PutTable(s.Context(), fmt.Sprint("idle", i), api.TableSettings{NoHistory: true})
			s.check(err)
		}
		timeBackup := func(file string) time.Duration {
			s.pass(10 * time.Second)
			began := time.Now()
			s.do("backup create --cluster a DIR/" + file)
			return time.Since(began)
		}

		if took := timeBackup("healthy.gz"); took >= time.Second {
			t.Errorf("the backup took %v on a healthy network", took)
		}
		isLossy.Store(true)
		if took := timeBackup("lossy.gz"); took < 2*time.Second {
			t.Errorf("the backup has woken 70 tables within %v", took)
		}
	})
}

func TestOnlyCommandsThatChangeNoRowsAreMarked(t *testing.T) {
	for line, want := range map[string]bool{
		"backup create f":                      true,
		"top":                                  true,
		"rows revert t --to 1 --dry-run":       true,
		"rows revert t --to 1 --dry-run=true":  true,
		"rows revert t --to 1 --dry-run=false": false,
		"rows revert t --to 1":                 false,
		"rows put t k v":                       false,
		"bench":                                false,
		"serve":                                false,
	} {
		l, err := parse((&app{}).root(), strings.Fields(line))
		if err != nil || l.onlyLooks() != want {
			t.Errorf("tidal %s only looks: %t, want %t: %v", line, l.onlyLooks(), want, err)
		}
	}
}
