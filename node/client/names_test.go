//go:build unix

package client_test

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/dialer"
	"tidal/node/kit/sleep"
)

// namedConn is a connection to 127.0.1.N:1, which stands for the node at the port N.
type namedConn struct {
	net.Conn

	target netip.AddrPort
}

func (c namedConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.target) }

// namedClient returns a client for which localhost, the only name that a node without TLS serves, has the addresses of
// some nodes, such as "13". The port 2 stands for the node after that. It reaches no node at its advertised address.
func (s *site) namedClient(o client.Options, nodes string, lookupTime time.Duration) *client.Client {
	d := &dialer.Dialer{}
	d.Lookup = func(context.Context, string) (ips []string, _ error) {
		sleep.For(s.Context(), lookupTime)
		for _, digit := range nodes {
			ips = append(ips, "127.0.1."+string(digit))
		}
		return ips, nil
	}
	d.Connect = func(ctx context.Context, network, address string) (net.Conn, error) {
		target := netip.MustParseAddrPort(address)
		ip := target.Addr().As4()
		if ip[2] == 0 {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.EHOSTUNREACH}
		}
		conn, err := s.dialer(0)(ctx, network, addressOf(int(ip[3])+int(target.Port())-1))
		return namedConn{conn, target}, err
	}
	c, err := client.NewWithDialer(o, d)
	s.check(err)
	s.Cleanup(c.Close)
	return c
}

func freezesFirst(l *link) bool { return l.from == 1 || l.to == 1 }
func cutsFirstOff(l *link) bool { return l.from != 0 && freezesFirst(l) }

func TestFailoverByNamesIsAsFastAsByAddresses(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for name, c := range map[string]struct {
		endpoints  []string
		nodes      string
		lookupTime time.Duration
		fault      func(*link) bool
	}{
		"one name, frozen":    {endpoints: []string{"http://localhost:1"}, nodes: "123", fault: freezesFirst},
		"one name, cut off":   {endpoints: []string{"http://localhost:1"}, nodes: "123", fault: cutsFirstOff},
		"a silent nameserver": {endpoints: []string{"http://localhost:1", "http://localhost:2"}, nodes: "1", lookupTime: 5 * time.Second, fault: freezesFirst},
	} {
		inSite(t, []int{1, 2, 3}, func(s *site) {
			cl := s.namedClient(client.Options{Endpoints: c.endpoints}, c.nodes, c.lookupTime)
			session, err := cl.NewSession(s.Context(), "t", 5*time.Second)
			s.check(err)
			defer session.Close(s.Context())
			held, cancel := session.Context(s.Context())
			defer cancel()
			s.silence(c.fault)
			began := time.Now()
			put(s.T, cl, "t")
			if took := time.Since(began); took > 4*time.Second {
				s.Errorf("%s: the write took %s", name, took)
			}
			if !sleep.For(held, 10*time.Second) {
				s.Errorf("%s: %v", name, context.Cause(held))
			}
			command := s.namedClient(client.Options{Endpoints: c.endpoints, Choose: true}, c.nodes, c.lookupTime)
			if status, failed := command.BestStatus(s.Context(), api.TableQuery{}); failed != nil || status.Node == "n1" {
				s.Errorf("%s: a new client has the status of %q: %v", name, status.Node, failed)
			}
		})
	}
}
