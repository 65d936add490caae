package rig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/kit/sleep"
)

// The name of a load balancer, which only its Dial resolves, and the settings of the manual's haproxy.cfg.
const (
	balancerName    = "balancer.test"
	balancerConnect = time.Second
	balancerEvery   = time.Second
	balancerCheck   = 3 * time.Second
	balancerFall    = 2 // failed checks after which a node gets no new connections
)

// LoadBalancer passes TCP connections to the healthy nodes in turn. It never closes a connection by itself.
type LoadBalancer struct {
	proxy    *Proxy
	backends []*backend
	turn     atomic.Int64
	pinned   atomic.Pointer[backend]
}

type backend struct {
	address string
	healthy atomic.Bool
	retired atomic.Bool
}

// NewLoadBalancer runs a load balancer for all nodes until the test ends. It needs the option Balanced.
func (c *Cluster) NewLoadBalancer(t *testing.T) *LoadBalancer {
	t.Helper()
	transport := Transport(c.TLS)
	transport.DisableKeepAlives = true
	web := &http.Client{Transport: transport, Timeout: balancerCheck}
	b := &LoadBalancer{}
	var checks sync.WaitGroup
	t.Cleanup(checks.Wait)
	for _, n := range c.Nodes {
		to := &backend{address: n.Listen}
		to.healthy.Store(n.Running())
		b.backends = append(b.backends, to)
		checks.Go(func() { to.check(t.Context(), web, c.Scheme()+n.Listen+"/health") })
	}
	b.proxy = newProxy(t, FreePorts(t, 1)[0], b.connect, 0)
	return b
}

func (b *backend) check(ctx context.Context, web *http.Client, url string) {
	failures := 0
	for sleep.For(ctx, balancerEvery) {
		if answersOK(ctx, web, url) {
			failures = 0
			b.healthy.Store(true)
			continue
		}
		failures++
		if failures >= balancerFall {
			b.healthy.Store(false)
		}
	}
}

func answersOK(ctx context.Context, web *http.Client, url string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return false
	}
	res, err := web.Do(req)
	if err != nil {
		return false
	}
	defer res.Body.Close()
	return res.StatusCode == http.StatusOK
}

// connect connects to the next healthy node that accepts.
func (b *LoadBalancer) connect() (net.Conn, error) {
	if to := b.pinned.Load(); to != nil {
		return net.DialTimeout("tcp", to.address, balancerConnect)
	}
	var healthy []string
	for _, to := range b.backends {
		if to.healthy.Load() && !to.retired.Load() {
			healthy = append(healthy, to.address)
		}
	}
	first := int(b.turn.Add(1))
	for i := range healthy {
		conn, err := net.DialTimeout("tcp", healthy[(first+i)%len(healthy)], balancerConnect)
		if err == nil {
			return conn, nil
		}
	}
	return nil, errors.New("no healthy node accepts a connection")
}

// Addr returns the host and port that clients are given. They must connect with Dial.
func (*LoadBalancer) Addr() string { return net.JoinHostPort(balancerName, nodePort) }

// Dial connects as from behind a firewall: every address but the load balancer's is silent.
func (b *LoadBalancer) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return dialOnlyBalancer(ctx, network, address, b.proxy.Addr())
}

func dialOnlyBalancer(ctx context.Context, network, address, listen string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 3 * time.Second}
	if address == net.JoinHostPort(balancerName, nodePort) {
		return dialer.DialContext(ctx, network, listen)
	}
	sleep.For(ctx, dialer.Timeout)
	return nil, fmt.Errorf("dial %s: %w", address, context.DeadlineExceeded)
}

// Pin sends all new connections to one node, until unpin is called.
func (b *LoadBalancer) Pin(node int) (unpin func()) {
	b.pinned.Store(b.backends[node])
	return func() { b.pinned.Store(nil) }
}

// Retire takes a node's address out of the load balancer.
func (b *LoadBalancer) Retire(node int) { b.backends[node].retired.Store(true) }
