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

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// Certificate lifetimes and backdating. Backdating lets a machine with a slow clock accept a new
// certificate. An authority is backdated further than the certificates that it signs.
const (
	rootLife   = 10 * 365 * 24 * time.Hour
	interLife  = 2 * 365 * 24 * time.Hour
	leafLife   = 397 * 24 * time.Hour
	caBackdate = 25 * time.Hour
	minLife    = time.Minute
	// An issuer signs a certificate only if its own remaining lifetime is at least a quarter of the
	// lifetime that is requested.
	minIssuerLifeDivisor = 4
	// rootPathLen allows two CA certificates below a root, so that the root can sign its successor
	// in a rotation.
	rootPathLen = 2
)

// authority is the root and the intermediate of a directory. A key is nil if its file is missing.
type authority struct {
	root, inter       *x509.Certificate
	rootKey, interKey crypto.Signer
	// mayShorten lets the authority sign even if it expires soon. The new certificate then expires
	// with its issuer.
	mayShorten bool
}

// expiry returns the expiry time for a new certificate. issuer is either a.root or a.inter. The
// rules of clampExpiry apply, except that an issuer that expires soon is accepted if a.mayShorten
// is set.
func (a *authority) expiry(issuer *x509.Certificate, now time.Time, life time.Duration) (time.Time, error) {
	if a.mayShorten {
		life = min(life, issuer.NotAfter.Sub(now))
	}
	return clampExpiry(issuer, now, life)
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
	// softcas requires a Lifetime, but ignores it here because the template has both dates.
	made, err := ca.CreateCertificate(&apiv1.CreateCertificateRequest{Template: t, Lifetime: t.NotAfter.Sub(t.NotBefore)})
	if err != nil {
		return nil, err
	}
	return made.Certificate, nil
}

// caName returns the subject for a CA certificate. The name includes the date and a hash of the
// key, so that a cluster's successive authorities have different names.
func caName(cluster, what string, pub crypto.PublicKey, now time.Time) (pkix.Name, error) {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return pkix.Name{}, err
	}
	sum := sha256.Sum256(der)
	return pkix.Name{CommonName: fmt.Sprintf("tidal %s %s %s %x", cluster, what, now.UTC().Format(time.DateOnly), sum[:2])}, nil
}

// issuedByTidal reports whether the issuer of c has the name that tidal gives to the cluster's
// intermediates. It does not check the signature.
func issuedByTidal(c *x509.Certificate, cluster string) bool {
	return strings.HasPrefix(c.Issuer.CommonName, "tidal "+cluster+" issuing ")
}

func newRoot(ctx context.Context, cluster string, key crypto.Signer, s scope, now time.Time) (*x509.Certificate, error) {
	name, err := caName(cluster, "root", key.Public(), now)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		Subject:               name,
		PublicKey:             key.Public(),
		NotBefore:             now.Add(-caBackdate),
		NotAfter:              now.Add(rootLife),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLen:            rootPathLen,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		URIs:                  []*url.URL{signerID(cluster)},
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
		Subject:               name,
		PublicKey:             key.Public(),
		NotBefore:             now.Add(-caBackdate),
		NotAfter:              until,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLen:            0,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		URIs:                  []*url.URL{signerID(cluster)},
	}
	if t.NotBefore.Before(a.root.NotBefore) {
		t.NotBefore = a.root.NotBefore
	}
	return sign(ctx, t, a.root, a.rootKey)
}

// clampExpiry returns the expiry of a new certificate: now plus life, but no later than the
// issuer's expiry. It fails if the issuer is not valid now, or expires in less than life/4.
func clampExpiry(issuer *x509.Certificate, now time.Time, life time.Duration) (time.Time, error) {
	name := issuer.Subject.CommonName
	left := issuer.NotAfter.Sub(now)
	switch {
	case now.Before(issuer.NotBefore):
		return time.Time{}, refusal("check this machine's clock",
			"the authority %q is not valid before %s, and the clock says %s", name, stamp(issuer.NotBefore), stamp(now))
	case left <= 0:
		return time.Time{}, refusal(issuerHint(issuer),
			"the authority %q expired at %s, so it cannot issue certificates", name, stamp(issuer.NotAfter))
	case left < life/minIssuerLifeDivisor:
		return time.Time{}, refusal(issuerHint(issuer),
			"the authority %q has %d days left, too little for a certificate of %d days", name, left/(24*time.Hour), life/(24*time.Hour))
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
	widenHint  = "`tidal certs rotate --allow DOMAIN` replaces it by one that covers that domain too"
)

// issue signs a leaf certificate and verifies it against the root as a peer would, including name
// constraints.
func (a *authority) issue(ctx context.Context, l leaf, pub crypto.PublicKey, now time.Time) (*x509.Certificate, error) {
	until, err := a.expiry(a.inter, now, l.life)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		Subject:               l.subjectName(),
		PublicKey:             pub,
		URIs:                  []*url.URL{l.id.uri()},
		NotBefore:             now.Add(-certrules.Backdate),
		NotAfter:              until,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           l.id.keyUsages(),
		SerialNumber:          l.serial,
	}
	t.DNSNames, t.IPAddresses = splitNames(l.names)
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
	_, err := verify(c, x509.VerifyOptions{
		Roots:         certrules.Pool(a.root),
		Intermediates: certrules.Pool(a.inter),
		CurrentTime:   now,
		KeyUsages:     l.id.keyUsages(),
	})
	var invalid x509.CertificateInvalidError
	if errors.As(err, &invalid) && invalid.Reason == x509.CANotAuthorizedForThisName {
		return refuseOutsideConstraints(a.root, l, err)
	}
	if err != nil {
		return fmt.Errorf("%s: the new certificate does not verify: %w", l, err)
	}
	return nil
}

// scope is the set of names that a new root may sign, besides its cluster's identities.
type scope struct {
	// predecessor is the root that is being replaced, or nil. Its domains stay permitted.
	predecessor *x509.Certificate
	// leaves are the planned certificates. Their names and parent domains are permitted.
	leaves []leaf
	// anyName permits every host name.
	anyName bool
}

// constrain sets a root's name constraints, which limit the damage of a stolen key. It permits
// localhost and the parent domains of the scope's names, so a.db.example.com permits
// db.example.com. A bare name (node-a) or a name directly under a top-level domain (a.lan) has no
// useful parent domain, so it leaves DNS names unconstrained.
//
// No other kind of constraint is used, because verifiers treat excluded names differently, and
// BoringSSL refuses every chain with a constraint on IP addresses. See signerID for how an
// authority is limited to the identities of its own cluster.
func (s scope) constrain(t *x509.Certificate) {
	t.PermittedDNSDomainsCritical = true
	wasUnconstrained := s.predecessor != nil && len(s.predecessor.PermittedDNSDomains) == 0
	if s.anyName || wasUnconstrained {
		return
	}
	domains := []string{"localhost"}
	limited := true
	if s.predecessor != nil {
		domains = slices.Clone(s.predecessor.PermittedDNSDomains)
	}
	for _, l := range s.leaves {
		domains = append(domains, l.within...)
		for _, n := range l.names {
			if n.DNS != "" && !slices.ContainsFunc(domains, func(d string) bool { return inDomain(n.DNS, d) }) {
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

func inDomain(name, domain string) bool { return name == domain || strings.HasSuffix(name, "."+domain) }

// refuseOutsideConstraints returns the refusal of a certificate that a root may not sign. The cause may be nil.
func refuseOutsideConstraints(root *x509.Certificate, l leaf, cause error) error {
	return &Error{
		Code:    fault.Refused,
		Err:     cause,
		Message: fmt.Sprintf("%s: %s", l, outsideConstraints(root, l.names)),
		Hint:    "if no cluster uses this authority yet, use a new --dir; otherwise " + widenHint,
	}
}

// outsideConstraints says which of some names a root may not sign, and to what it is limited.
func outsideConstraints(root *x509.Certificate, names []Name) string {
	refused := slices.DeleteFunc(slices.Clone(names), func(n Name) bool { return permits(root, n) })

	// Every authority of tidal's permits localhost, so naming it would only distract.
	limits := slices.DeleteFunc(slices.Clone(root.PermittedDNSDomains), func(domain string) bool { return domain == "localhost" })
	for _, network := range root.PermittedIPRanges {
		limits = append(limits, network.String())
	}

	return fmt.Sprintf("this authority is limited to %s, and may not sign for %s",
		cmp.Or(strings.Join(limits, ", "), "localhost"), cmp.Or(strings.Join(nameTexts(refused), ", "), "this identity"))
}
