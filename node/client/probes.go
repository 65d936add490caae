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

// verify checks with a probe that the node at address belongs to q.cluster, unless the address is
// already verified. The client has to check this itself, because nodes up to release 0.4.0 ignore
// the cluster id in a request.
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
		c.currentPool().http.CloseIdleConnections() // behind a load balancer, a new connection may reach another node
		return &ChangedClusterError{Endpoint: address, Got: id, Want: q.cluster.ID}
	}
	// The probe may have returned no cluster id. The caller then sends its request anyway: if the
	// node cannot serve it, the response gives the reason.
	return nil
}

// foreignClusterError returns the error for a response with api.CodeOtherCluster.
func foreignClusterError(address string, want *chooser.Identity, h http.Header) error {
	e := &ChangedClusterError{Endpoint: address, Want: want.ID}
	_ = e.Got.UnmarshalText([]byte(h.Get(api.HeaderCluster))) // it stays zero without the header
	return e
}
