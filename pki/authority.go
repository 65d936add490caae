package pki

import (
	"cmp"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/smallstep/certificates/cas/apiv1"
	"github.com/smallstep/certificates/cas/softcas"
	"go.step.sm/crypto/keyutil"

	"tidal/node/unstable/certrules"
)

// Certificate lifetimes and backdating. Backdating lets a machine with a slow clock accept a new certificate. An
// authority is backdated further than the certificates that it signs.
const (
	rootLife    = 10 * 365 * 24 * time.Hour
	interLife   = 2 * 365 * 24 * time.Hour
	leafLife    = 397 * 24 * time.Hour
	caBackdate  = 25 * time.Hour
	minLife     = time.Minute
	minIssuer   = 4 // an issuer needs at least 1/minIssuer of the requested lifetime left
	rootPathLen = 2 // allows this root to sign its successor in a rotation
)

// authority is the root and the intermediate of a directory. A key is nil if its file is missing.
type authority struct {
	root, inter       *x509.Certificate
	rootKey, interKey crypto.Signer
	shortens          bool // it signs until its own end, however near that is
}

// expiry is clamp for the root or the intermediate.
func (a *authority) expiry(issuer *x509.Certificate, now time.Time, life time.Duration) (time.Time, error) {
	if a.shortens {
		life = min(life, issuer.NotAfter.Sub(now))
	}
	return clamp(issuer, now, life)
}

func newKey() (crypto.Signer, error) { return keyutil.GenerateSigner("EC", "P-256", 0) }

// newSerial returns a random number of 127 bits, which fits the 20 octets that
// RFC 5280 allows and cannot be guessed.
func newSerial() (*big.Int, error) {
	for {
		n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
		if err != nil || n.Sign() > 0 {
			return n, err
		}
	}
}

// sign completes and signs a template. With a nil issuer the certificate is self-signed.
func sign(ctx context.Context, t, issuer *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	serial, err := newSerial()
	if err != nil {
		return nil, err
	}
	t.SerialNumber = cmp.Or(t.SerialNumber, serial)
	if issuer == nil {
		issuer = t
	}
	ca, err := softcas.New(ctx, apiv1.Options{CertificateChain: []*x509.Certificate{issuer}, Signer: key})
	if err != nil {
		return nil, err
	}
	// Lifetime must be given but has no effect: the template has both dates.
	made, err := ca.CreateCertificate(&apiv1.CreateCertificateRequest{Template: t, Lifetime: t.NotAfter.Sub(t.NotBefore)})
	if err != nil {
		return nil, err
	}
	return made.Certificate, nil
}

// caName returns the subject of a CA certificate. The date and a hash of the key make each generation's name unique.
func caName(cluster, what string, pub crypto.PublicKey, now time.Time) (pkix.Name, error) {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return pkix.Name{}, err
	}
	sum := sha256.Sum256(der)
	return pkix.Name{CommonName: fmt.Sprintf("tidal %s %s %s %x", cluster, what, now.UTC().Format(time.DateOnly), sum[:2])}, nil
}

// issuedByTidal reports whether the intermediate of a cluster signed a certificate.
func issuedByTidal(c *x509.Certificate, cluster string) bool {
	return strings.HasPrefix(c.Issuer.CommonName, "tidal "+cluster+" issuing ")
}

func newRoot(ctx context.Context, cluster string, key crypto.Signer, s scope, now time.Time) (*x509.Certificate, error) {
	name, err := caName(cluster, "root", key.Public(), now)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		Subject: name, PublicKey: key.Public(), NotBefore: now.Add(-caBackdate), NotAfter: now.Add(rootLife),
		IsCA: true, BasicConstraintsValid: true, MaxPathLen: rootPathLen, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		URIs: []*url.URL{signerID(cluster)},
	}
	s.constrain(t)
	return sign(ctx, t, nil, key)
}

func newIntermediate(ctx context.Context, cluster string, key crypto.Signer, a *authority, now time.Time) (*x509.Certificate, error) {
	name, err := caName(cluster, "issuing", key.Public(), now)
	if err != nil {
		return nil, err
	}
	until, err := a.expiry(a.root, now, interLife)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		Subject: name, PublicKey: key.Public(), NotBefore: now.Add(-caBackdate), NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, MaxPathLen: 0, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		URIs:     []*url.URL{signerID(cluster)},
	}
	if t.NotBefore.Before(a.root.NotBefore) {
		t.NotBefore = a.root.NotBefore
	}
	return sign(ctx, t, a.root, a.rootKey)
}

// clamp returns the expiry of a new certificate: now plus life, but no later than its issuer's. It refuses an issuer
// that is not valid, or that would cut the lifetime unexpectedly short.
func clamp(issuer *x509.Certificate, now time.Time, life time.Duration) (time.Time, error) {
	name := issuer.Subject.CommonName
	left := issuer.NotAfter.Sub(now)
	switch {
	case now.Before(issuer.NotBefore):
		return time.Time{}, &Error{Kind: KindRefused, Message: fmt.Sprintf("the authority %q is not valid before %s, and the clock says %s", name, stamp(issuer.NotBefore), stamp(now)), Hint: "check this machine's clock"}
	case left <= 0:
		return time.Time{}, &Error{Kind: KindRefused, Message: fmt.Sprintf("the authority %q expired at %s, so it cannot issue certificates", name, stamp(issuer.NotAfter)), Hint: issuerHint(issuer)}
	case left < life/minIssuer:
		return time.Time{}, &Error{Kind: KindRefused, Message: fmt.Sprintf("the authority %q has %d days left, too little for a certificate of %d days", name, left/(24*time.Hour), life/(24*time.Hour)), Hint: issuerHint(issuer)}
	case left < life:
		return issuer.NotAfter, nil
	}
	return now.Add(life), nil
}

// issuerHint returns the remedy for an expiring issuer.
func issuerHint(issuer *x509.Certificate) string {
	if issuer.CheckSignatureFrom(issuer) != nil {
		return "tidal certs renew ca renews the intermediate under the same root"
	}
	return "tidal certs rotate replaces the root of a running cluster; without one, " + newDirHint
}

const (
	newDirHint = "make a new authority: tidal certs gen with all nodes and another --dir"
	widenHint  = "tidal certs rotate --allow DOMAIN replaces it by one for all addresses and that domain"
)

// issue signs a leaf certificate and verifies it against the root as a peer would, including name constraints.
func (a *authority) issue(ctx context.Context, l leaf, pub crypto.PublicKey, now time.Time) (*x509.Certificate, error) {
	until, err := a.expiry(a.inter, now, l.life)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		Subject: l.subjectName(), PublicKey: pub, URIs: []*url.URL{l.id.uri()},
		NotBefore: now.Add(-certrules.Backdate), NotAfter: until, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: l.id.keyUsages(), SerialNumber: l.serial,
	}
	t.DNSNames, t.IPAddresses = split(l.names)
	c, err := sign(ctx, t, a.inter, a.interKey)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", l, err)
	}
	if err := a.verifyIssued(c, l, now); err != nil {
		return nil, err
	}
	return c, nil
}

func (a *authority) verifyIssued(c *x509.Certificate, l leaf, now time.Time) error {
	roots, inter := certrules.Pool(a.root), certrules.Pool(a.inter)
	_, err := verify(c, x509.VerifyOptions{Roots: roots, Intermediates: inter, CurrentTime: now, KeyUsages: l.id.keyUsages()})
	var invalid x509.CertificateInvalidError
	if errors.As(err, &invalid) && invalid.Reason == x509.CANotAuthorizedForThisName {
		return &Error{
			Kind: KindRefused, Err: err,
			Message: fmt.Sprintf("%s: this authority may not sign for it: %s; it may for %s", l, invalid.Detail, permitted(a.root)),
			Hint:    "an authority's name constraints are fixed: " + widenHint + "; without a running cluster, " + newDirHint,
		}
	}
	if err != nil {
		return fmt.Errorf("%s: the new certificate does not verify: %w", l, err)
	}
	return nil
}

// scope is the set of names that a new root may sign, besides its cluster's identities.
type scope struct {
	like    *x509.Certificate // if set, permit the domains of this root
	leaves  []leaf            // permit their names and parent domains
	anyName bool              // every host name
}

// constrain sets a root's name constraints, which limit the damage of a stolen key. It permits localhost and the parent
// domains of the given names. A bare name (node-a) or a name directly under a top-level domain (a.lan) has no useful
// parent domain, so it leaves DNS names unconstrained. Identities are limited by signerID. Verifiers disagree on excluded
// names, and BoringSSL refuses every chain with a constraint on addresses, so neither is used.
func (s scope) constrain(t *x509.Certificate) {
	t.PermittedDNSDomainsCritical = true
	if s.anyName || (s.like != nil && len(s.like.PermittedDNSDomains) == 0) {
		return
	}
	domains, limited := []string{"localhost"}, true
	if s.like != nil {
		domains = slices.Clone(s.like.PermittedDNSDomains)
	}
	for _, l := range s.leaves {
		domains = append(domains, l.within...)
		for _, n := range l.names {
			if n.DNS != "" && !slices.ContainsFunc(domains, func(d string) bool { return inside(n.DNS, d) }) {
				_, parent, _ := strings.Cut(n.DNS, ".")
				limited = limited && strings.Contains(parent, ".")
				domains = append(domains, parent)
			}
		}
	}
	if limited {
		t.PermittedDNSDomains = domains
	}
}

func inside(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }

// permitted formats a root's name constraints for a message.
func permitted(root *x509.Certificate) string {
	var all []string
	if len(root.PermittedDNSDomains) == 0 {
		all = append(all, "every host name")
	}
	if len(root.PermittedIPRanges) == 0 {
		all = append(all, "every address")
	}
	all = append(all, root.PermittedDNSDomains...)
	for _, r := range root.PermittedIPRanges {
		all = append(all, r.String())
	}
	return strings.Join(all, ", ")
}
