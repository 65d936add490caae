package client

import (
	"context"
	"net/http"
	"net/url"

	"tidal/node/api"
)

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
