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

// verify probes an address before a request, unless it is known to answer for the cluster. Nodes up
// to release 0.4.0 do not check the cluster that a request names.
func (c *Client) verify(ctx context.Context, address string, q *call) error {
	if q.cluster == nil || c.nodes.IsVerified(address) {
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
	c.nodes.Record(p)
	if id := p.Status.ClusterID; !id.IsZero() && id != q.cluster.ID {
		c.currentPool().http.CloseIdleConnections() // a load balancer may have other nodes
		return &ChangedClusterError{Endpoint: address, Got: id, Want: q.cluster.ID}
	}
	return nil // if the node names no cluster, its answer to the request says why
}

// foreignClusterError returns the error for a response with api.CodeOtherCluster.
func foreignClusterError(address string, want *chooser.Identity, h http.Header) error {
	e := &ChangedClusterError{Endpoint: address, Want: want.ID}
	_ = e.Got.UnmarshalText([]byte(h.Get(api.HeaderCluster))) // it stays zero without the header
	return e
}
