package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
)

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
