package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string { return (*chooser.MixedClustersError)(e).Error() }

// ExitCode is the status with which the command tidal exits after this error.
func (*MixedClustersError) ExitCode() fault.Code { return fault.Config }

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	// Member is an address at which the expected cluster still answers. It is empty if the client
	// has not found such an address.
	Member string
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string { return (*chooser.ChangedClusterError)(e).Error() }

// ExitCode is the status with which the command tidal exits after this error.
func (*ChangedClusterError) ExitCode() fault.Code { return fault.Refused }

// Choose probes the endpoints and orders them, ready nodes first. Calls run it automatically. It
// has an effect only if Options.Choose or Options.Follow is set, or if the endpoints come from the
// folder in Options.Credentials. Once a node has responded to Choose, further runs do nothing. Its
// error is a *MixedClustersError, a *ChangedClusterError or the error of ctx.
func (c *Client) Choose(ctx context.Context) error {
	c.firstLookups.Do(func() { c.lookUpAhead(ctx) })
	err := c.nodes.Choose(ctx)
	if mixed, ok := errors.AsType[*chooser.MixedClustersError](err); ok {
		return (*MixedClustersError)(mixed)
	}
	if changed, ok := errors.AsType[*chooser.ChangedClusterError](err); ok {
		return (*ChangedClusterError)(changed)
	}
	return err
}

// outlook is chooser.Chooser.Outlook with the error type of this package.
func (c *Client) outlook() (undecided bool, refusal *ChangedClusterError) {
	undecided, successor := c.nodes.Outlook()
	return undecided, (*ChangedClusterError)(successor)
}

func newChooser(c *Client, fromFolder bool) *chooser.Chooser {
	o := chooser.Options{
		Endpoints:  c.endpoints,
		Probe:      c.probeForChooser,
		Once:       c.o.Once,
		Choose:     c.o.Choose,
		Follow:     c.o.Follow,
		Cluster:    c.o.Cluster,
		Changed:    c.o.Changed,
		FromFolder: fromFolder,
	}
	o.HasSeveralNodes = c.o.Dial == nil && isName(c.endpoints[0])
	if c.o.Hints != nil {
		o.Hints = chooserHints{c.o.Hints}
	}
	if c.renewer != nil {
		o.StoredEndpoints = c.renewer.holder.Endpoints
		o.MembersChanged = c.renewer.wake
	}
	return chooser.New(o)
}

// Hints are cached facts about a cluster, which speed up the next client.
type Hints struct {
	Cluster api.ClusterID        `json:"cluster_id"`
	Members []string             `json:"members,omitempty"` // advertised addresses
	Silent  map[string]time.Time `json:"silent,omitempty"`  // unresponsive endpoints, with the time of the failure
	Former  []FormerCluster      `json:"former,omitempty"`  // the oldest first
}

// HintStore keeps Hints between clients. Hints may be lost, so it reports no errors.
type HintStore interface {
	Load() Hints
	Save(h Hints)
}

// FormerCluster is a cluster that the endpoints used to belong to. It may merely have been down
// when another cluster appeared at the endpoints, so Choose keeps probing its members for 30 days.
type FormerCluster struct {
	Cluster api.ClusterID `json:"cluster_id"`
	Members []string      `json:"members,omitempty"`
	Left    time.Time     `json:"left"` // time at which the change was seen
}

// chooserHints adapts a HintStore to the types of package chooser. Hints and FormerCluster
// duplicate the chooser's types, because an alias would hide their fields from the documentation
// and from the compatibility check.
type chooserHints struct{ store HintStore }

func (c chooserHints) Load() chooser.Hints {
	stored := c.store.Load()
	h := chooser.Hints{Cluster: stored.Cluster, Members: stored.Members, Silent: stored.Silent}
	for _, former := range stored.Former {
		h.Former = append(h.Former, chooser.FormerCluster(former))
	}
	return h
}

func (c chooserHints) Save(h chooser.Hints) {
	stored := Hints{Cluster: h.Cluster, Members: h.Members, Silent: h.Silent}
	for _, former := range h.Former {
		stored.Former = append(stored.Former, FormerCluster(former))
	}
	c.store.Save(stored)
}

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

// briefPath is the status of a node without its tables.
const briefPath = "/cluster/status/local?tables=false"

func probeCall() call {
	return call{
		method:     http.MethodGet,
		path:       briefPath,
		header:     http.Header{"Prefer": {wire.PreferMinimal}},
		anyCluster: true,
	}
}

// probe asks an address for its node's state.
func (c *Client) probe(ctx context.Context, address string, q call) *chooser.Probe {
	p := &chooser.Probe{Address: address, Began: time.Now()}
	a, err := c.send(ctx, address, q)
	if err == nil {
		err = decode(a.body, &p.Status)
	}
	p.Err = err
	p.Took = time.Since(p.Began)
	return p
}

// checkRelease refuses a node that is too old, before an address gets its first request. Such a node may ignore parts of
// a request instead of refusing it, and only its status tells its version.
func (c *Client) checkRelease(ctx context.Context, address string, q *call) error {
	if c.nodes.IsReleaseChecked(address) {
		return nil
	}

	check := probeCall()
	check.idempotent = true
	check.headerTimeout = q.headerTimeout
	p := c.probe(ctx, address, check)
	if silent, ok := errors.AsType[*transportError](p.Err); ok {
		silent.sent = false // only the probe was sent, not the request
		return silent
	}
	if tooOld := api.CheckNodeRelease(p.Status.Node, p.Status.Version); tooOld != nil {
		// This is the failure of one endpoint and no answer to the call, so another node may still serve it.
		return &transportError{err: errors.New(tooOld.Error())}
	}

	// The node would refuse a request for another cluster, but a write whose refusal gets lost has an unknown outcome.
	c.nodes.Record(p)
	if id := p.Status.ClusterID; q.cluster != nil && !id.IsZero() && id != q.cluster.ID {
		c.currentPool().http.CloseIdleConnections() // behind a load balancer, a new connection may reach another node
		return &ChangedClusterError{Endpoint: address, Got: id, Want: q.cluster.ID}
	}

	// The probe may have been refused. The caller then sends its request anyway, and the response gives the reason.
	return nil
}

// foreignClusterError returns the error for a response with api.CodeOtherCluster.
func foreignClusterError(address string, want *chooser.Identity, h http.Header) error {
	e := &ChangedClusterError{Endpoint: address, Want: want.ID}
	_ = e.Got.UnmarshalText([]byte(h.Get(api.HeaderCluster))) // it stays zero without the header
	return e
}
