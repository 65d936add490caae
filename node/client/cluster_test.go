//go:build unix

package client_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/inmemory"
	tidal "tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
)

const balancer = "127.0.0.1:99"

// site has real nodes in virtual time. A node's address is 127.0.0.1:PORT, and its id nPORT.
type site struct {
	*testing.T

	net   *inmemory.Network
	stops map[int]func()

	mu       sync.Mutex
	links    []*link
	silent   func(*link) bool // selects the links that deliver nothing; may be nil
	down     []string         // the balancer skips these addresses
	balanced int              // connections through the balancer
}

// link is a connection to a node.
type link struct {
	net.Conn

	s        *site
	from, to int    // ports; from is 0 for a client
	held     []byte // that it has not delivered
	sent     []byte // all that a client has written
}

func (l *link) isSilent() (silent bool) {
	l.s.locked(func() { silent = l.s.silent != nil && l.s.silent(l) })
	return silent
}

func (l *link) Write(p []byte) (int, error) {
	if l.from == 0 {
		l.s.locked(func() { l.sent = append(l.sent, p...) })
	}
	if !l.isSilent() {
		return l.Conn.Write(p)
	}
	l.s.locked(func() { l.held = append(l.held, p...) })
	return len(p), nil
}

func (l *link) Read(p []byte) (int, error) {
	for {
		if n, err := l.Conn.Read(p); err != nil || !l.isSilent() {
			return n, err
		}
	}
}

// inSite calls f with a cluster on some ports, which has the history table t.
func inSite(t *testing.T, ports []int, f func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{T: t, net: inmemory.NewNetwork(), stops: map[int]func(){}}
		t.Cleanup(func() {
			s.stop(slices.Collect(maps.Keys(s.stops))...)
			<-time.After(time.Second) // net/http lingers on a connection with an unread request
		})
		s.found("prod", api.ClusterID{}, ports...)
		f(s)
	})
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *site) silence(which func(*link) bool) { s.locked(func() { s.silent = which }) }

// sentByClients counts a text in the clients' requests.
func (s *site) sentByClients(text string) (count int) {
	s.locked(func() {
		for _, l := range s.links {
			count += bytes.Count(l.sent, []byte(text))
		}
	})
	return count
}

func addressOf(port int) string { return fmt.Sprint("127.0.0.1:", port) }

func urlsOf(ports ...int) (urls []string) {
	for _, port := range ports {
		urls = append(urls, "http://"+addressOf(port))
	}
	return urls
}

// dialer takes the balancer's connections to the ports 1 to 3 in turn.
func (s *site) dialer(from int) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == balancer {
			s.locked(func() {
				for range 3 {
					address = addressOf(1 + s.balanced%3)
					s.balanced++
					if !slices.Contains(s.down, address) {
						break
					}
				}
			})
		}
		conn, err := s.net.DialFrom("127.0.0.1")(ctx, network, address)
		if err != nil {
			return nil, err
		}
		l := &link{Conn: conn, s: s, from: from, to: int(netip.MustParseAddrPort(address).Port())}
		s.locked(func() { s.links = append(s.links, l) })
		return l, nil
	}
}

// client returns a client of some ports. Without any, it reaches only the balancer.
func (s *site) client(o client.Options, ports ...int) *client.Client {
	o.Endpoints = urlsOf(ports...)
	o.Dial = s.dialer(0)
	if len(ports) == 0 {
		o.Endpoints = []string{"http://" + balancer}
		o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != balancer {
				return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.EHOSTUNREACH}
			}
			return s.dialer(0)(ctx, network, address)
		}
	}
	c, err := client.New(o)
	s.check(err)
	s.Cleanup(c.Close)
	return c
}

// found starts a cluster with the table t, and returns a client of it.
func (s *site) found(name string, predecessor api.ClusterID, ports ...int) *client.Client {
	c := config.Default()
	c.Cluster.Name = name
	c.Cluster.Members = map[string]string{}
	for _, port := range ports {
		c.Cluster.Members[fmt.Sprint("n", port)] = urlsOf(port)[0]
	}
	for _, port := range ports {
		s.start(&c, predecessor, port)
	}
	admin := s.client(client.Options{Once: true}, ports...)
	for _, url := range urlsOf(ports...) {
		eventually(s.T, "a node is not ready", func() bool {
			health, _ := admin.Health(s.Context(), url)
			return health.Status == "ok"
		})
	}
	_, _, err := admin.PutTable(s.Context(), "t", api.TableSettings{History: "manual"})
	s.check(err)
	return admin
}

func (s *site) start(c *config.Config, predecessor api.ClusterID, port int) {
	c.Node.ID = fmt.Sprint("n", port)
	c.Node.Data = s.TempDir()
	c.Node.Listen = addressOf(port)
	c.Node.Advertise = urlsOf(port)[0]
	c.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}
	o := tidal.Options{
		Config: *c, Version: "test", Log: slog.New(slog.DiscardHandler), Disk: vfs.NewMem(), Dial: s.dialer(port), Predecessor: predecessor,
		Listen: func(context.Context, string, string) (net.Listener, error) { return s.net.Listen(addressOf(port)), nil },
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(s.Context()))
	var running sync.WaitGroup
	running.Go(func() { _ = tidal.Run(ctx, nil, o) })
	s.stops[port] = func() {
		cancel()
		running.Wait()
	}
}

func (s *site) stop(ports ...int) {
	for _, port := range ports {
		s.stops[port]()
	}
}

// watch passes the keys of the table's changes on, and then the code of its end. It returns once the watch has begun.
func (s *site) watch(c *client.Client) <-chan string {
	seen := make(chan string, 100)
	go func() {
		for r, err := range c.Watch(s.Context(), "t", client.WatchOptions{}) {
			for _, change := range r.Changes {
				seen <- change.Key
			}
			if err != nil {
				seen <- cmp.Or(string(api.CodeOf(err)), err.Error())
			}
		}
	}()
	<-time.After(2 * time.Second)
	return seen
}

func (s *site) expectSeen(seen <-chan string, want string, within time.Duration) {
	s.Helper()
	select {
	case got := <-seen:
		if !strings.Contains(got, want) {
			s.Errorf("the watch has got %q, want %q", got, want)
		}
	case <-time.After(within):
		s.Errorf("the watch has not got %q within %s", want, within)
	}
}
