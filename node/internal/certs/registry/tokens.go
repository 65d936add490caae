package registry

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"net/url"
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

// Limits of lifetimes, in seconds.
const (
	minLife    = 10
	maxLife    = meta.MaxLife
	defaultTTL = 3600
	maxTTL     = 7 * 24 * 3600
)

const (
	minRSABits = 2048
	// strangeReadGap is the least time between two quorum reads for tokens that the local replica does not know.
	strangeReadGap = 100 * time.Millisecond
)

// CreateToken registers a token. The cluster stores only the hash of its secret.
func (s *Service) CreateToken(ctx context.Context, o api.TokenOrder) (api.Token, error) {
	h, err := s.automatic()
	if err != nil {
		return api.Token{}, err
	}
	root := h.Record().Signer
	v := s.o.Metadata.View()
	e, err := s.tokenEntry(&o, root)
	if err != nil {
		return api.Token{}, err
	}
	t := renew.Token{Root: sha256.Sum256(root.Raw), Identity: o.Identity, Advertise: o.Advertise, Endpoints: o.Endpoints}
	if len(t.Endpoints) == 0 {
		t.Endpoints = endpoints(v, api.NodeOf(o.Identity))
	}
	if err = t.Check(); err != nil {
		return api.Token{}, apierr.BadRequest("the token: %v", err)
	}
	_, _ = rand.Read(t.Secret[:]) // never fails
	e.ID = renew.TokenID(t.Secret[:])
	if err = s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryOffer, Entry: e}); err != nil {
		return api.Token{}, err
	}
	s.o.Log.InfoContext(ctx, "token created", "identity", e.Identity, "expires", timeOf(e.Expires))
	return api.Token{Token: t.Encode(), Identity: e.Identity, Expires: timeOf(e.Expires)}, nil
}

// tokenEntry validates an order, and returns its entry without the id.
func (s *Service) tokenEntry(o *api.TokenOrder, root *x509.Certificate) (wire.Enrolment, error) {
	id, err := s.checkHolder(o.Identity, o.Life)
	if err != nil {
		return wire.Enrolment{}, err
	}
	if o.TTL < 0 || o.TTL > maxTTL {
		return wire.Enrolment{}, apierr.BadRequest("a token cannot last %d seconds: the limit is %d days", o.TTL, maxTTL/(24*3600))
	}
	e := wire.Enrolment{Identity: o.Identity, Life: uint64(o.Life), Expires: unix(s.o.Folder.Now()) + uint64(cmp.Or(o.TTL, defaultTTL))}
	if id.Node == "" {
		if o.Advertise != "" || len(o.Names) > 0 {
			return wire.Enrolment{}, apierr.BadRequest("a client has neither names nor an address")
		}
		return e, nil
	}
	u, err := url.Parse(o.Advertise)
	if err != nil || u.Hostname() == "" || o.Life != 0 {
		return wire.Enrolment{}, apierr.BadRequest("the token of a node needs its address in advertise, as https://HOST:PORT, and takes no lifetime")
	}
	if e.Names, err = pki.NodeNames(root, slices.Concat([]string{u.Hostname()}, o.Names, commonNames(s.o.Metadata.View()))); err != nil {
		return wire.Enrolment{}, refusal(err)
	}
	return e, nil
}

// commonNames returns the names that all nodes have, such as a load balancer's.
func commonNames(v *meta.View) (common []string) {
	nodes := 0
	for _, e := range v.Enrolled {
		if e.Key == "" || api.NodeOf(e.Identity) == "" {
			continue
		}
		if nodes == 0 {
			common = slices.Clone(e.Names)
		}
		nodes++
		common = slices.DeleteFunc(common, func(name string) bool { return !slices.Contains(e.Names, name) })
	}
	if nodes < 2 {
		return nil
	}
	return common
}

// checkHolder returns an identity that the issuers may sign. A lifetime of 0 is the default.
func (s *Service) checkHolder(identity string, life int64) (pki.Identity, error) {
	id, err := pki.ParseIdentity(identity)
	switch {
	case err != nil:
		return id, refusal(err)
	case id.Cluster != s.o.Cluster:
		return id, apierr.BadRequest("%s is not an identity of cluster %s", id, s.o.Cluster)
	case id.Role == api.RoleAdmin.String() || id.Node == pki.AnyNode:
		return id, &api.Error{
			Code: api.CodeBadRequest, Message: "the issuers of nodes may not sign " + identity,
			Hint: "the operator's authority signs it: `tidal certs issue client` or `tidal certs issue node`, with --dir",
		}
	case life != 0:
		return id, checkLife(life)
	}
	return id, nil
}

func checkLife(seconds int64) error {
	if seconds < minLife || seconds > maxLife {
		return apierr.BadRequest("a lifetime of %d seconds is out of range: use %d seconds to %d days", seconds, minLife, maxLife/(24*3600))
	}
	return nil
}

// refusal converts an error of pki about a request.
func refusal(err error) error {
	out := &api.Error{Code: api.CodeBadRequest, Message: err.Error()}
	if known, ok := errors.AsType[*pki.Error](err); ok {
		out.Hint = known.Hint
	}
	return out
}

// Redeem binds a token to the key of a signing request. Without a token's secret it neither verifies nor writes anything.
func (s *Service) Redeem(ctx context.Context, r api.Redemption) error {
	if _, err := s.automatic(); err != nil {
		return err
	}
	id := renew.TokenID(r.Secret)
	token, err := s.openToken(ctx, id)
	if err != nil {
		return err
	}
	csr, err := x509.ParseCertificateRequest(r.Request)
	if err == nil {
		err = checkKey(csr.RawSubjectPublicKeyInfo)
	}
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return apierr.BadRequest("the signing request: %v", err)
	}
	key := certrules.Fingerprint(csr.RawSubjectPublicKeyInfo)
	cmd := wire.RegistryCommand{Action: wire.RegistryRedeem, Now: unix(s.o.Folder.Now()), Entry: wire.Enrolment{ID: id, PublicKey: csr.RawSubjectPublicKeyInfo, Key: key}}
	// A spent or expired token is refused locally, so that whoever finds one cannot fill the log.
	v := s.o.Metadata.View()
	next, err := v.Try(&wire.MetaCommand{Kind: wire.MetaRegistry, Registry: cmd})
	if err == nil && next != v {
		if err = s.propose(ctx, cmd); err == nil {
			s.o.Log.InfoContext(ctx, "key enrolled", "identity", token.Identity, "key", key)
		}
	}
	if api.CodeOf(err) == api.CodeForbidden {
		return tokenRefused(api.AsError(err).Message)
	}
	if err != nil {
		return err
	}
	replaced, err := s.forgetPredecessor(ctx, r.Replaces, token.Identity, key)
	if replaced || (next != v && api.NodeOf(token.Identity) != "") {
		s.o.Spread(ctx)
	}
	return err
}

// forgetPredecessor revokes the key that has named a new key of the same identity as its successor. statement may be nil.
func (s *Service) forgetPredecessor(ctx context.Context, statement []byte, identity, key string) (bool, error) {
	if statement == nil {
		return false, nil
	}
	former, successor, err := renew.StatesSuccessor.Read(statement)
	if err != nil || successor != key {
		return false, apierr.BadRequest("replaces is not a statement about the new key")
	}
	e := s.o.Metadata.View().EnrolledKey(former)
	if e == nil || e.Identity != identity || former == key {
		return false, nil
	}
	if err = s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: e.ID}}); err != nil {
		return false, err
	}
	s.o.Log.InfoContext(ctx, "replaced key revoked", "identity", identity, "key", former)
	return true, nil
}

func tokenRefused(why string) error {
	return &api.Error{Code: api.CodeForbidden, Message: why, Hint: "`tidal certs token` makes a new token"}
}

// openToken returns the entry of a token. The local replica may lack a new one, but strangers get few quorum reads.
func (s *Service) openToken(ctx context.Context, id string) (*wire.Enrolment, error) {
	if e := s.o.Metadata.View().Enrolment(id); e != nil {
		return e, nil
	}
	last := s.strangeRead.Load()
	now := time.Now().UnixNano()
	if time.Duration(now-last).Abs() < strangeReadGap || !s.strangeRead.CompareAndSwap(last, now) {
		return nil, &api.Error{Code: api.CodeTooMany, Message: "node " + s.o.Node + " is getting too many unknown tokens", RetryAfter: time.Second}
	}
	if err := s.o.Metadata.Fresh(ctx); err != nil {
		return nil, err
	}
	if e := s.o.Metadata.View().Enrolment(id); e != nil {
		return e, nil
	}
	return nil, tokenRefused("the token is not known: it has expired, or was withdrawn")
}

func checkKey(der []byte) error {
	if len(der) > wire.MaxPublicKey {
		return errors.New("the key is too large")
	}
	pub, err := x509.ParsePKIXPublicKey(der)
	if key, ok := pub.(*rsa.PublicKey); ok && key.N.BitLen() < minRSABits {
		return errors.New("an RSA key needs at least 2048 bits")
	}
	return err
}
