package client

import (
	"context"
	"net"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"

	"tidal/node/client/internal/chooser"
	"tidal/node/kit/dialer"
)

// nextAddressAfter applies to a host name with several IP addresses. If a probe of one address
// takes this long, the next address is probed too.
const nextAddressAfter = 100 * time.Millisecond

// isName reports whether the host of an endpoint must be looked up.
func isName(endpoint string) bool {
	u, err := url.Parse(endpoint)
	return err == nil && net.ParseIP(u.Hostname()) == nil
}

// lookUpAhead resolves the host names of the nodes that the client may need later. If a nameserver
// does not answer, a first lookup during a failover would take longer than a lease lasts.
func (c *Client) lookUpAhead(ctx context.Context) {
	if c.o.Dial != nil {
		return
	}
	for _, endpoint := range c.nodes.Candidates() {
		if u, err := url.Parse(endpoint); err == nil {
			c.names.Prepare(ctx, hostPort(u))
		}
	}
}

// probeForChooser implements chooser.Options.Probe. The chooser treats a host name with several IP
// addresses as one endpoint, so for such a name the result is the best answer from any of its
// addresses.
func (c *Client) probeForChooser(ctx context.Context, endpoint string, newConnection bool) *chooser.Probe {
	c.lookUpAhead(ctx)
	q := probeCall()
	q.newConnection = newConnection
	if c.o.Dial != nil || !isName(endpoint) {
		return c.probe(ctx, endpoint, q)
	}
	return c.probeName(ctx, endpoint, q)
}

// addressProbe is the answer from one address of a name.
type addressProbe struct {
	*chooser.Probe

	target string // IP:PORT, or "" if no connection was made
}

// probeName probes the IP addresses of the endpoint's host name in turn, until it finds a ready
// node of the client's cluster. It returns the best answer, and makes new connections prefer the
// address that gave it.
func (c *Client) probeName(ctx context.Context, endpoint string, q call) *chooser.Probe {
	u, _ := url.Parse(endpoint) // isName has parsed it
	name := hostPort(u)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	decided := make(chan struct{})
	defer close(decided)
	results := make(chan addressProbe)
	var best addressProbe
	defer func() { c.names.Prefer(name, best.target) }()
	var enough <-chan time.Time
	// The number of addresses is unknown until the first probe has looked the name up.
	for started, ended := 0, 0; ended < max(started, c.names.Count(name), 1); {
		if started < max(c.names.Count(name), 1) {
			skip := started
			started++
			running.Go(func() {
				select {
				case results <- c.probeAddress(ctx, endpoint, q, skip):
				case <-decided:
				}
			})
		}
		select {
		case <-time.After(nextAddressAfter):
		case <-enough:
			return best.Probe
		case result := <-results:
			ended++
			if best.Probe == nil {
				best = result
			} else if c.nodes.IsBetter(result.Probe, best.Probe) {
				best = result
				c.currentPool().http.CloseIdleConnections() // they may lead to the worse node
			}
			if c.nodes.IsReady(best.Probe) {
				return best.Probe
			}
			if enough == nil && best.Err == nil {
				enough = time.After(chooser.ProbeGap)
			}
		}
	}
	return best.Probe
}

// probeAddress probes one IP address of a host name: the preferred one if skip is 0, the next one
// if it is 1, and so on.
func (c *Client) probeAddress(ctx context.Context, endpoint string, q call, skip int) addressProbe {
	var result addressProbe
	ctx = httptrace.WithClientTrace(dialer.Skipping(ctx, skip), &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { result.target = info.Conn.RemoteAddr().String() },
	})
	q.newConnection = q.newConnection || skip > 0
	result.Probe = c.probe(ctx, endpoint, q)
	return result
}
