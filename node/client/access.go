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
