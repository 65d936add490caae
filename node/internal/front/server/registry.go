package server

import (
	"context"
	"encoding/base64"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/clip"
)

// Registry administers automatic certificates. Its errors are *api.Error.
type Registry interface {
	Registry(ctx context.Context) api.Registry
	PublishTrust(ctx context.Context, t api.SignedTrust) error
	CreateToken(ctx context.Context, o api.TokenOrder) (api.Token, error)
	ChangeNames(ctx context.Context, c api.NameChange) error
	ForgetKey(ctx context.Context, id string) error
	RetireIssuer(ctx context.Context, node string) error
}

// RegistryRestorer adds the entries of a backup to the registry. Its errors are *api.Error.
type RegistryRestorer interface {
	RestoreKey(ctx context.Context, e api.Enrolment) error
	RestorePast(ctx context.Context, p api.PastRegistry) error
}

// Issuer hands out automatic certificates. Its errors are *api.Error.
type Issuer interface {
	IssuerKey(ctx context.Context) (api.IssuerKey, error)
	Trust() (api.SignedTrust, error)
	// Certificate may ask other nodes only with relay. host is a node's statement of its host, or nil.
	Certificate(ctx context.Context, key string, relay bool, host []byte) (api.Renewal, error)
	Redeem(ctx context.Context, r api.Redemption) error
}

const (
	// maxEnrolment is the limit of the body of a token's order, a redemption and an enrolment.
	maxEnrolment = 8 << 10
	// openRate is the number of requests a second that one address may send to the routes that need no certificate.
	openRate = 100
)

// openLimit counts the requests of each address in the current second.
type openLimit struct {
	mu     sync.Mutex
	since  time.Time
	counts map[string]int
}

func (l *openLimit) allow(address string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) >= time.Second {
		l.since = now
		l.counts = map[string]int{}
	}
	l.counts[address]++
	return l.counts[address] <= openRate
}

// rateLimited applies openRate to a handler.
func rateLimited(next handler) handler {
	return func(x *exchange) error {
		address, _, _ := net.SplitHostPort(x.r.RemoteAddr)
		if !x.s.open.allow(address, x.start) {
			x.s.o.Rows.Meter().Refused(quota.Rate)
			return &api.Error{Code: api.CodeTooMany, Message: "this address sends too many requests for certificates", RetryAfter: time.Second}
		}
		return next(x)
	}
}

// getTrust answers GET /v1/certs/trust.
func (x *exchange) getTrust() error {
	if _, err := x.query(); err != nil {
		return err
	}
	t, err := x.s.o.Issuer.Trust()
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, t)
}

// getCertificate answers GET /v1/certs/keys/{fingerprint}.
func (x *exchange) getCertificate() error {
	q, err := x.query("relay", "host")
	if err != nil {
		return err
	}
	if relay := q.Get("relay"); q.Has("relay") && relay != "true" && relay != "false" {
		return apierr.BadRequest("relay is %q: want true or false", clip.Input(relay))
	}
	if err = x.checkFingerprint(); err != nil {
		return err
	}
	var host []byte
	if q.Has("host") {
		if host, err = base64.RawURLEncoding.DecodeString(q.Get("host")); err != nil || len(host) == 0 || len(host) > maxEnrolment {
			return apierr.BadRequest("host is not a signing request in base64url")
		}
	}
	r, err := x.s.o.Issuer.Certificate(x.r.Context(), x.param, q.Get("relay") != "false", host)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, r)
}

func (x *exchange) checkFingerprint() error {
	if len(x.param) != 64 || strings.Trim(x.param, "0123456789abcdef") != "" {
		return apierr.BadRequest("%q in the path is not a SHA-256 in 64 digits of lower-case hex", clip.Input(x.param))
	}
	return nil
}

// redeemToken answers POST /v1/certs/enrol.
func (x *exchange) redeemToken() error {
	r, err := readJSON[api.Redemption](x, maxEnrolment, "the redemption")
	if err != nil {
		return err
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Issuer.Redeem(ctx, r) })
}

// changeRegistry makes a change that has no result.
func (x *exchange) changeRegistry(change func(context.Context) error) error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.confirmChange(change)
}

// putTrust answers PUT /v1/certs/trust.
func (x *exchange) putTrust() error {
	t, err := readJSON[api.SignedTrust](x, api.MaxTrust, "the trust record")
	if err != nil {
		return err
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Registry.PublishTrust(ctx, t) })
}

// createToken answers POST /v1/certs/tokens.
func (x *exchange) createToken() error {
	o, err := readJSON[api.TokenOrder](x, maxEnrolment, "the token's order")
	if err != nil {
		return err
	}
	return answerChange(x, http.StatusCreated, func(ctx context.Context) (api.Token, error) {
		return x.s.o.Registry.CreateToken(ctx, o)
	})
}

// getRegistry answers GET /v1/certs/registry.
func (x *exchange) getRegistry() error {
	if _, err := x.query(); err != nil {
		return err
	}
	registry := x.s.o.Registry.Registry(x.r.Context())
	registry.Enrolled = ownEntries(x, registry.Enrolled, func(e *api.Enrolment) string { return e.Identity })
	return x.json(http.StatusOK, registry)
}

// restoreKey answers POST /v1/certs/registry.
func (x *exchange) restoreKey() error {
	e, err := readJSON[api.Enrolment](x, maxEnrolment, "the enrolment")
	if err != nil {
		return err
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Restorer.RestoreKey(ctx, e) })
}

// restorePast answers POST /v1/certs/past.
func (x *exchange) restorePast() error {
	p, err := readJSON[api.PastRegistry](x, api.MaxPastEntries*maxEnrolment, "the registry")
	if err != nil {
		return err
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Restorer.RestorePast(ctx, p) })
}

// changeNames answers POST /v1/certs/names.
func (x *exchange) changeNames() error {
	c, err := readJSON[api.NameChange](x, maxEnrolment, "the change of names")
	if err != nil {
		return err
	}
	if c.Node != "" && api.CheckNode(c.Node) != nil {
		return apierr.BadRequest("%q is not a node id", clip.Input(c.Node))
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Registry.ChangeNames(ctx, c) })
}

// forgetKey answers DELETE /v1/certs/registry/{entry}.
func (x *exchange) forgetKey() error {
	if err := x.checkFingerprint(); err != nil {
		return err
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Registry.ForgetKey(ctx, x.param) })
}

// retireIssuer answers DELETE /v1/certs/issuers/{node}.
func (x *exchange) retireIssuer() error {
	if api.CheckNode(x.param) != nil {
		return apierr.BadRequest("%q in the path is not a node id", clip.Input(x.param))
	}
	return x.changeRegistry(func(ctx context.Context) error { return x.s.o.Registry.RetireIssuer(ctx, x.param) })
}

// issuerKey answers POST /v1/node/issuer.
func (x *exchange) issuerKey() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return answerChange(x, http.StatusOK, x.s.o.Issuer.IssuerKey)
}
