package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Nodes lists the members, with the local status of those that respond.
func (c *Client) Nodes(ctx context.Context) ([]api.Node, error) {
	var list api.NodeList
	err := c.get(ctx, "/v1/nodes", &list)
	return list.Nodes, err
}

// DrainNode drains a node under a claim, which records who has asked for the drain. It can also
// renew an existing claim; see api.NodeOrder.
func (c *Client) DrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error) {
	// A retry is safe, because an order without an epoch renews the claim that the first attempt
	// has made.
	return c.orderNode(ctx, node, api.NodeDrain, o)
}

// UndrainNode ends a claim on a node's drain.
func (c *Client) UndrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error) {
	return c.orderNode(ctx, node, api.NodeUndrain, o)
}

// RestartNode restarts a node in place. It returns once the restart has begun; the report has the
// old incarnation.
func (c *Client) RestartNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error) {
	// The pool may hold connections that were dialled and never needed. The node would wait for their
	// first requests, and then report them as if they belonged to an application.
	defer c.pool.Load().http.CloseIdleConnections()
	return c.orderNode(ctx, node, api.NodeRestart, o)
}

// ReloadCerts makes a node reload its TLS files. The report has the certificates in use and any
// load error.
func (c *Client) ReloadCerts(ctx context.Context, node string) (api.NodeReport, error) {
	return c.orderNode(ctx, node, api.NodeCerts, api.NodeOrder{})
}

// DeliverCerts gives the node at an endpoint a new trust bundle, a new certificate for its key, or
// both. It returns the certificates that the node uses afterwards.
func (c *Client) DeliverCerts(ctx context.Context, endpoint string, d api.Delivery) (api.Certificates, error) {
	var now api.Certificates
	body, err := json.Marshal(d)
	if err != nil {
		return now, fmt.Errorf("write the delivery: %w", err)
	}
	return now, c.callEndpoint(ctx, endpoint, call{method: http.MethodPut, path: "/v1/node/certs", body: body}, &now)
}

// Revoke revokes a certificate or a key in the cluster. It is idempotent.
func (c *Client) Revoke(ctx context.Context, r api.Revocation) error {
	return c.doJSON(ctx, call{
		method:     http.MethodPost,
		path:       "/v1/certs/revoked",
		writes:     true,
		idempotent: true,
	}, r, nil)
}

// Rotation returns the current or most recent rotation of the authority.
func (c *Client) Rotation(ctx context.Context) (r api.Rotation, err error) {
	err = c.get(ctx, "/v1/certs/rotation", &r)
	return r, err
}

// Rotate records a step of a rotation. It is idempotent.
func (c *Client) Rotate(ctx context.Context, r api.Rotation) error {
	return c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       "/v1/certs/rotation",
		writes:     true,
		idempotent: true,
	}, r, nil)
}

// Level returns the cluster's feature level and the levels that its members support.
func (c *Client) Level(ctx context.Context) (l api.ClusterLevel, err error) {
	err = c.get(ctx, "/v1/cluster/level", &l)
	return l, err
}

// RaiseLevel irreversibly raises the cluster's feature level; 0 selects the highest that all
// members support. It is idempotent.
func (c *Client) RaiseLevel(ctx context.Context, level uint64) (l api.ClusterLevel, err error) {
	q := call{method: http.MethodPut, path: "/v1/cluster/level", writes: true, idempotent: true}
	return l, c.doJSON(ctx, q, api.LevelChange{Level: level}, &l)
}

// Revoked lists the revoked certificates.
func (c *Client) Revoked(ctx context.Context) ([]api.Revocation, error) {
	var list api.RevocationList
	err := c.get(ctx, "/v1/certs/revoked", &list)
	return list.Revoked, err
}

func (c *Client) orderNode(ctx context.Context, node string, action api.NodeAction, o api.NodeOrder) (api.NodeReport, error) {
	var r api.NodeReport
	return r, c.doJSON(ctx, call{
		method:     http.MethodPost,
		path:       "/v1/nodes/" + url.PathEscape(node) + "/" + action.String(),
		writes:     true,
		idempotent: action != api.NodeRestart, // a retry could restart the node twice
	}, o, &r)
}

// Links asks the node at an endpoint to call its peers, and returns those that answered.
func (c *Client) Links(ctx context.Context, endpoint string) (*api.Links, error) {
	var s api.LocalStatus
	request := call{
		method:     http.MethodGet,
		path:       briefPath + "&links=true",
		header:     http.Header{"Prefer": {wire.PreferMinimal}},
		anyCluster: true,
	}
	if err := c.callEndpoint(ctx, endpoint, request, &s); err != nil {
		return nil, err
	}
	if s.Links == nil {
		return nil, errors.New("read the answer: it has no links")
	}
	return s.Links, nil
}

const programPath = "/v1/node/binary"

// Timeouts of the calls for binaries.
const (
	checkTimeout  = time.Minute      // a check runs the binary twice
	uploadTimeout = 10 * time.Minute // for an upload
)

// Programs lists the binaries of the node at one of the endpoints.
func (c *Client) Programs(ctx context.Context, endpoint string) (api.Programs, error) {
	var list api.Programs
	return list, c.callEndpoint(ctx, endpoint, call{
		method:  http.MethodGet,
		path:    programPath,
		timeout: checkTimeout,
	}, &list)
}

// CheckProgram asks the node at an endpoint whether it could restart into one of its stored binaries.
func (c *Client) CheckProgram(ctx context.Context, endpoint, sha256 string) (api.Program, error) {
	var p api.Program
	body, err := json.Marshal(api.ProgramCheck{SHA256: sha256})
	if err != nil {
		return p, fmt.Errorf("write the check: %w", err)
	}
	return p, c.callEndpoint(ctx, endpoint, call{
		method:  http.MethodPost,
		path:    programPath,
		body:    body,
		timeout: checkTimeout,
	}, &p)
}

// SendProgram sends a binary to the node at an endpoint, which checks it.
func (c *Client) SendProgram(ctx context.Context, endpoint, sha256 string, content []byte) (api.Program, error) {
	var p api.Program
	q := call{method: http.MethodPut, path: programPath + "?sha256=" + sha256, body: content, timeout: uploadTimeout}
	return p, c.callEndpoint(ctx, endpoint, q, &p)
}
