package client

import (
	"context"
	"net/http"
	"net/url"

	"tidal/node/api"
)

// Access lists the clients whose access is restricted by grants. A restricted caller sees only its
// own entry, unless it is an admin.
func (c *Client) Access(ctx context.Context) (list api.AccessList, err error) {
	err = c.get(ctx, "/v1/access", &list)
	return list, err
}

// AccessAt is like Access, but reads the local state of the node at an endpoint. It needs no
// quorum, and may be stale.
func (c *Client) AccessAt(ctx context.Context, endpoint string) (list api.AccessList, err error) {
	err = c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/v1/access?consistency=local"}, &list)
	return list, err
}

// Grant gives a client a role on tables. From its first grant on, the client reaches no other tables.
func (c *Client) Grant(ctx context.Context, client string, g api.AccessGrant) (result api.AccessResult, err error) {
	err = c.doJSON(ctx, accessCall(http.MethodPost, client, "/grant"), g, &result)
	return result, err
}

// RevokeGrants removes grants from a client. A client that has lost its last grant cannot access
// any table.
func (c *Client) RevokeGrants(ctx context.Context, client string, r api.AccessRevocation) (result api.AccessResult, err error) {
	err = c.doJSON(ctx, accessCall(http.MethodPost, client, "/revoke"), r, &result)
	return result, err
}

// PutAccess restricts a client to the given grants, all in one step. The error has the code
// precondition-failed if the client already has other grants.
func (c *Client) PutAccess(ctx context.Context, a api.Access) (result api.AccessResult, err error) {
	err = c.doJSON(ctx, accessCall(http.MethodPut, a.Client, ""), a, &result)
	return result, err
}

// ResetAccess deletes a client's grants and lifts its restriction. The role in the client's
// certificate then applies to every table, unless Defaults.NoAccess is set.
func (c *Client) ResetAccess(ctx context.Context, client string) (result api.AccessResult, err error) {
	a, err := c.do(ctx, accessCall(http.MethodDelete, client, ""))
	if err == nil {
		err = decode(a.body, &result)
	}
	return result, err
}

// Defaults returns the cluster's settings for the tables and clients that have none of their own.
func (c *Client) Defaults(ctx context.Context) (d api.Defaults, err error) {
	err = c.get(ctx, "/v1/cluster/defaults", &d)
	return d, err
}

// SetDefaults changes some of the cluster's defaults. It needs feature level 4.
func (c *Client) SetDefaults(ctx context.Context, change api.DefaultsChange) (result api.DefaultsResult, err error) {
	err = c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       "/v1/cluster/defaults",
		idempotent: true,
		writes:     true,
	}, change, &result)
	return result, err
}

func accessCall(method, client, action string) call {
	return call{method: method, path: "/v1/access/" + url.PathEscape(client) + action, idempotent: true, writes: true}
}

// Registry returns the state of automatic certificates.
func (c *Client) Registry(ctx context.Context) (r api.Registry, err error) {
	err = c.get(ctx, "/v1/certs/registry", &r)
	return r, err
}

// PublishTrust stores a new trust record. It is idempotent.
func (c *Client) PublishTrust(ctx context.Context, t api.SignedTrust) error {
	return c.doJSON(ctx, call{method: http.MethodPut, path: "/v1/certs/trust", writes: true, idempotent: true}, t, nil)
}

// IssuerKey returns the public issuer key of the node at an endpoint, which creates one if it has
// none.
func (c *Client) IssuerKey(ctx context.Context, endpoint string) (key api.IssuerKey, err error) {
	err = c.callEndpoint(ctx, endpoint, call{method: http.MethodPost, path: "/v1/node/issuer"}, &key)
	return key, err
}

// RetireIssuer makes a node stop signing certificates. It is idempotent.
func (c *Client) RetireIssuer(ctx context.Context, node string) error {
	_, err := c.do(ctx, call{
		method:     http.MethodDelete,
		path:       "/v1/certs/issuers/" + url.PathEscape(node),
		writes:     true,
		idempotent: true,
	})
	return err
}

// CreateToken returns a token for Enrol. A retry may leave a second token, which nobody knows and
// which expires.
func (c *Client) CreateToken(ctx context.Context, o api.TokenOrder) (t api.Token, err error) {
	err = c.doJSON(ctx, call{method: http.MethodPost, path: "/v1/certs/tokens", writes: true, idempotent: true}, o, &t)
	return t, err
}

// RestoreKey enrols a public key without a token. It does nothing if the key is already enrolled or
// revoked, or if it belongs to a node that has another key by now.
func (c *Client) RestoreKey(ctx context.Context, e api.Enrolment) error {
	return c.doJSON(ctx, call{
		method:     http.MethodPost,
		path:       "/v1/certs/registry",
		writes:     true,
		idempotent: true,
	}, e, nil)
}

// ForgetKey takes an entry out of the registry by its id, and revokes its key. It is idempotent.
func (c *Client) ForgetKey(ctx context.Context, id string) error {
	_, err := c.do(ctx, call{
		method:     http.MethodDelete,
		path:       "/v1/certs/registry/" + url.PathEscape(id),
		writes:     true,
		idempotent: true,
	})
	return err
}

// RestorePast merges entries from a backup of the certificate registry into the current registry.
// Changes since the backup take precedence. If a member depends on a certificate that the backup
// revokes, the revocation waits until no member does. It needs feature level 4, and is idempotent.
func (c *Client) RestorePast(ctx context.Context, p api.PastRegistry) error {
	return c.doJSON(ctx, call{method: http.MethodPost, path: "/v1/certs/past", writes: true, idempotent: true}, p, nil)
}

// ChangeNames changes the names in the nodes' automatic certificates, which the nodes then renew.
// It needs feature level 4, and is idempotent.
func (c *Client) ChangeNames(ctx context.Context, change api.NameChange) error {
	return c.doJSON(ctx, call{
		method:     http.MethodPost,
		path:       "/v1/certs/names",
		writes:     true,
		idempotent: true,
	}, change, nil)
}
