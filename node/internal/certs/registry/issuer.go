package registry

import (
	"context"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
	"tidal/pki/certrules"
)

// maxRelays is the number of requests that a node passes on to the issuers at one time.
const maxRelays = 16

// cachedChain is the certificate that a key gets for a tenth of its lifetime, so that requests do not cause signatures.
type cachedChain struct {
	chain       []*x509.Certificate
	from, until time.Time
}

func (c cachedChain) fresh(now time.Time) bool { return !now.Before(c.from) && now.Before(c.until) }

// Trust returns the node's trust record.
func (s *Service) Trust() (api.SignedTrust, error) {
	h, err := s.automatic()
	if err != nil {
		return api.SignedTrust{}, err
	}
	return h.Record().Signed, nil
}

// Certificate returns a current certificate for an enrolled key. It reads the local replica, and so needs no quorum.
// With relay, a node that cannot sign asks the issuers. host is a node's statement of its host, or nil.
func (s *Service) Certificate(ctx context.Context, key string, relay bool, host []byte) (api.Renewal, error) {
	h, err := s.automatic()
	if err != nil {
		return api.Renewal{}, err
	}
	v := s.o.Metadata.View()
	r := h.Record()
	e, err := s.renewable(v, key)
	if err != nil {
		return api.Renewal{}, err
	}
	if host != nil {
		if e, err = atHost(e, r, host); err != nil {
			return api.Renewal{}, err
		}
		relay = false // the node asks all others itself
	}
	withdrawn := retired(v, r)
	chain, err := s.signed(ctx, v, r, e, withdrawn)
	if chain == nil && err == nil {
		chain, err = s.relayed(ctx, v, e, relay)
	}
	if err != nil {
		return api.Renewal{}, err
	}
	return api.Renewal{
		Chain: string(certrules.EncodePEM(chain...)), Bundle: string(certrules.EncodePEM(r.Roots...)),
		Trust: r.Signed, Retired: withdrawn, Endpoints: endpoints(v, ""),
	}, nil
}

// atHost returns a node's entry with the host that its key vouches for. A node could store that name in the registry
// anyway, but only with a quorum.
func atHost(e *wire.Enrolment, r *renew.Record, statement []byte) (*wire.Enrolment, error) {
	key, host, err := renew.StatesHost.Read(statement)
	if err != nil || key != e.Key || api.NodeOf(e.Identity) == "" {
		return nil, apierr.BadRequest("host is not a statement by this key of a node")
	}
	names, err := pki.NodeNames(r.Signer, []string{host})
	if err != nil {
		return nil, refusal(err)
	}
	if renew.Covers(e.Names, host) {
		return e, nil
	}
	moved := *e
	// the id is that of its cached chain
	moved.ID = e.ID + " " + names[0]
	moved.Names = append(slices.Clone(e.Names), names[0])
	return &moved, nil
}

// renewable returns the entry of a key that may have a certificate.
func (s *Service) renewable(v *meta.View, key string) (*wire.Enrolment, error) {
	const hint = "enrol a new key, with a token from `tidal certs token`"
	switch e := v.EnrolledKey(key); {
	case v.KeyRevoked(key):
		return nil, &api.Error{Code: api.CodeForbidden, Message: "this key is revoked", Hint: hint}
	case !v.Automatic():
		return nil, s.notReady("has no registry yet")
	case e == nil:
		return nil, &api.Error{Code: api.CodeNotFound, Message: "this key is not enrolled", Hint: hint}
	case api.NodeOf(e.Identity) == "" && s.o.Folder.Now().Sub(timeOf(e.Used)) > maxIdle+useResolution:
		return nil, &api.Error{Code: api.CodeForbidden, Message: "this key has not been used for over a year", Hint: hint}
	default:
		return e, nil
	}
}

func lifeOf(e *wire.Enrolment, r *renew.Record) time.Duration {
	if e.Life != 0 {
		return time.Duration(e.Life) * time.Second
	}
	return r.Life
}

// signed returns the cached certificate of an entry, or signs one. It returns nil if this node can do neither.
func (s *Service) signed(ctx context.Context, v *meta.View, r *renew.Record, e *wire.Enrolment, withdrawn []string) ([]*x509.Certificate, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.chains[e.ID]
	if i := r.IssuerOf(c.chain); i != nil && c.fresh(s.o.Folder.Now()) && !slices.Contains(withdrawn, i.Key) && renew.HasNames(c.chain[0], e.Names) {
		return c.chain, nil
	}
	key := s.issuer.Load()
	own := s.ownIssuer(v, r)
	if key == nil || own == nil || own.Key != key.fingerprint {
		return nil, nil
	}
	id, err := pki.ParseIdentity(e.Identity)
	if err != nil {
		return nil, err
	}
	chain, err := s.o.sign(ctx, key, own, order{id, e.Names, e.PublicKey, lifeOf(e, r)})
	if err != nil {
		return nil, s.notReady("cannot sign: %v", err)
	}
	s.cache(e, r, chain)
	return chain, nil
}

// cache stores a chain. The caller holds mu.
func (s *Service) cache(e *wire.Enrolment, r *renew.Record, chain []*x509.Certificate) {
	now := s.o.Folder.Now()
	s.chains[e.ID] = cachedChain{chain, now, now.Add(lifeOf(e, r) / 10)}
}

// relayed gets a certificate from the issuers, for a holder that reaches only this node.
func (s *Service) relayed(ctx context.Context, v *meta.View, e *wire.Enrolment, relay bool) ([]*x509.Certificate, error) {
	if !relay {
		return nil, s.notReady("is not an issuer")
	}
	select {
	case s.relays <- struct{}{}:
		defer func() { <-s.relays }()
	default:
		return nil, &api.Error{Code: api.CodeTooMany, Message: "node " + s.o.Node + " is passing on too many renewals", RetryAfter: time.Second}
	}
	h := s.holder.Load()
	chain, err := h.Relay(ctx, addresses(v, v.Signers()), e.Identity, e.PublicKey, retired(v, h.Record()))
	if err != nil {
		return nil, s.notReady("gets no certificate from an issuer: %v", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cache(e, h.Record(), chain)
	return chain, nil
}

// IssuerKey returns the public half of the node's issuer key, which it creates if necessary. The key signs nothing
// until a trust record has its certificate.
func (s *Service) IssuerKey(ctx context.Context) (api.IssuerKey, error) {
	if s.o.Keys == nil {
		return api.IssuerKey{}, errPlaintext()
	}
	if err := s.o.Metadata.Fresh(ctx); err != nil {
		return api.IssuerKey{}, err
	}
	if err := s.o.Metadata.View().Allows(wire.MetaRegistry); err != nil {
		return api.IssuerKey{}, err
	}
	var key *issuerKey
	err := s.withIssuerFile(ctx, func() error {
		signer, err := renew.KeyOrNew(filepath.Join(s.o.Folder.Dir, renew.IssuerFile))
		if err != nil {
			return err
		}
		if key, err = newIssuerKey(signer); err == nil {
			s.issuer.Store(key)
		}
		return err
	})
	if err != nil {
		return api.IssuerKey{}, &api.Error{
			Code: api.CodeConflict, Message: fmt.Sprintf("node %s cannot store an issuer key: %v", s.o.Node, err),
			Hint: "set tls.dir to a folder that the node can write and that outlasts a restart",
		}
	}
	return api.IssuerKey{Node: s.o.Node, PublicKey: key.public}, nil
}

// dropIssuerKey deletes an issuer key that is retired or revoked.
func (s *Service) dropIssuerKey(ctx context.Context) error {
	return s.withIssuerFile(ctx, func() error { return nil })
}

// withIssuerFile calls f with exclusive access to the issuer key's file, from which a spent key has been deleted.
func (s *Service) withIssuerFile(ctx context.Context, f func() error) error {
	select {
	case s.issuerFile <- struct{}{}:
		defer func() { <-s.issuerFile }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if key := s.issuer.Load(); key != nil && s.spent(key.fingerprint) {
		if err := renew.DeleteIssuerKey(s.o.Folder.Dir); err != nil {
			return err
		}
		s.issuer.Store(nil)
		s.o.Log.InfoContext(ctx, "the retired issuer key was deleted", "key", key.fingerprint)
	}
	return f()
}

// spent reports whether an issuer key will never sign again.
func (s *Service) spent(key string) bool {
	v := s.o.Metadata.View()
	return v.KeyRevoked(key) || slices.ContainsFunc(v.Trust.Issuers, func(i wire.Issuer) bool { return i.Key == key && i.Retired })
}
