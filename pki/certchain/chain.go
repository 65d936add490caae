package certchain

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"tidal/pki"
	"tidal/pki/certrules"
)

// LongestWaitForClocks limits the wait until every machine takes a new certificate for valid.
const LongestWaitForClocks = time.Minute

// Sources holds the certificates from which a chain can be completed. A new chain must reach as far as the former
// ones did, because a client may trust only the root, even if every file that tidal knows has the intermediates too.
type Sources struct {
	Printed []*x509.Certificate   // The signer has printed these.
	Former  [][]*x509.Certificate // The new chain replaces each of these.
	Known   []*x509.Certificate   // These are in the other chains, and in the files of authorities.
}

// Complete returns a certificate followed by its authorities. Of two certificates of one authority it takes the one
// that lasts longer.
func (s Sources) Complete(leaf *x509.Certificate, now time.Time) ([]*x509.Certificate, error) {
	inChains := slices.Concat(s.Printed, slices.Concat(s.Former...))
	authorities := slices.DeleteFunc(slices.Concat(inChains, s.Known), func(c *x509.Certificate) bool {
		return c.NotBefore.Sub(now) > LongestWaitForClocks
	})
	slices.SortStableFunc(authorities, func(a, b *x509.Certificate) int { return b.NotAfter.Compare(a.NotAfter) })
	usable := slices.DeleteFunc(withoutRoots(authorities), func(c *x509.Certificate) bool { return now.After(c.NotAfter) })

	chain := []*x509.Certificate{leaf}
	for _, former := range s.Former {
		intermediates := IntermediatesOf(former)
		reaching := pathToIssuerOf(lastOf(slices.Concat(former[:1], intermediates)), leaf, usable)

		if reaching == nil { // The signer has moved to another part of the hierarchy, or to another root.
			above := AuthoritiesAbove(leaf, authorities)
			reaching = slices.Concat([]*x509.Certificate{leaf}, withoutRoots(above))
			if len(intermediates) > 0 && !slices.ContainsFunc(above, IsRoot) {
				return nil, shortChainError(lastOf(reaching), intermediates)
			}
		}
		if len(reaching) > len(chain) {
			chain = reaching
		}
	}

	// Beyond that, the chain has only what the signer or the team has put there, which may include the root.
	wanted := slices.DeleteFunc(Without(authorities, chain), func(authority *x509.Certificate) bool {
		return !slices.ContainsFunc(inChains, func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawSubject, authority.RawSubject) && bytes.Equal(c.RawIssuer, authority.RawIssuer)
		})
	})
	return append(chain, AuthoritiesAbove(lastOf(chain), wanted)...), nil
}

// shortChainError explains why a new chain that ends with top does not reach as far as the present intermediates do.
func shortChainError(top *x509.Certificate, intermediates []*x509.Certificate) error {
	advice := "the signer must print the chain"

	hasNameOfIssuer := func(intermediate *x509.Certificate) bool { return bytes.Equal(intermediate.RawSubject, top.RawIssuer) }
	if slices.ContainsFunc(intermediates, hasNameOfIssuer) {
		advice = "the present chain has an authority of that name, but it has expired or has another key; " +
			"check that tls.sign uses the right authority, and if that is new, " + advice
	}

	return fmt.Errorf("its chain ends below %q, and the present one reaches %q: %s", top.Issuer, lastOf(intermediates).Issuer, advice)
}

// pathToIssuerOf returns the chain from a certificate up to one that has the same issuer as top, or nil. It tries the
// intermediates in their order, and finds the way through an authority that another has cross-signed.
func pathToIssuerOf(top, certificate *x509.Certificate, intermediates []*x509.Certificate) []*x509.Certificate {
	if HaveSameIssuer(certificate, top) {
		return []*x509.Certificate{certificate}
	}

	for _, issuer := range intermediates {
		if !isIssuedBy(certificate, issuer) {
			continue
		}
		if above := pathToIssuerOf(top, issuer, Without(intermediates, []*x509.Certificate{issuer})); above != nil {
			return append([]*x509.Certificate{certificate}, above...)
		}
	}
	return nil
}

// AuthoritiesAbove returns the issuer of a certificate, then that one's issuer, and so on, as far as they
// are among the candidates. It ignores their dates, except that of two certificates of one authority it
// takes the one that lasts longer.
func AuthoritiesAbove(certificate *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	var issuers []*x509.Certificate
	for _, candidate := range candidates {
		if isIssuedBy(certificate, candidate) {
			issuers = append(issuers, candidate)
		}
	}
	if len(issuers) == 0 {
		return nil
	}

	issuer := slices.MaxFunc(issuers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	return append([]*x509.Certificate{issuer}, AuthoritiesAbove(issuer, Without(candidates, issuers))...)
}

// IntermediatesOf returns the authorities in a chain that lead from its first certificate towards the root, without that root.
func IntermediatesOf(chain []*x509.Certificate) []*x509.Certificate {
	return AuthoritiesAbove(chain[0], withoutRoots(chain[1:]))
}

// LeadsTo reports whether somebody who trusts a bundle would accept a chain, if all its dates were valid.
func LeadsTo(chain, bundle []*x509.Certificate) bool {
	path := append(AuthoritiesAbove(chain[0], chain[1:]), chain[0])
	return slices.ContainsFunc(bundle, func(trusted *x509.Certificate) bool { return trusted.Equal(chain[0]) || ComesFrom(path, trusted) })
}

// ComesFrom reports whether an authority has signed a part of a chain, whatever their dates.
func ComesFrom(chain []*x509.Certificate, signer *x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(signer) == nil })
}

// VerifyServer verifies a chain as a client would that has dialled host. An empty host stands for any.
func VerifyServer(chain []*x509.Certificate, roots *x509.CertPool, host string) error {
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: certrules.Pool(chain[1:]...), DNSName: host})
	return err
}

// HasExpired reports whether any certificate of a chain has expired.
func HasExpired(chain []*x509.Certificate) bool { return time.Now().After(pki.ValidUntil(chain)) }

// HaveSameIssuer reports whether one authority has issued two certificates. It tells two keys under one name apart, if both
// certificates identify their issuer's key.
func HaveSameIssuer(a, b *x509.Certificate) bool {
	identifyKeys := len(a.AuthorityKeyId) > 0 && len(b.AuthorityKeyId) > 0
	hasOtherKey := identifyKeys && !bytes.Equal(a.AuthorityKeyId, b.AuthorityKeyId)
	return bytes.Equal(a.RawIssuer, b.RawIssuer) && !hasOtherKey
}

func isIssuedBy(certificate, issuer *x509.Certificate) bool {
	return bytes.Equal(certificate.RawIssuer, issuer.RawSubject) && certificate.CheckSignatureFrom(issuer) == nil
}

// IsRoot reports whether a certificate has signed itself.
func IsRoot(certificate *x509.Certificate) bool { return isIssuedBy(certificate, certificate) }

func withoutRoots(all []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), IsRoot)
}

// Without returns those of all that are not among some.
func Without(all, some []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool { return slices.ContainsFunc(some, c.Equal) })
}

// IsSameSet reports whether two lists have the same certificates, in any order.
func IsSameSet(a, b []*x509.Certificate) bool {
	return len(Without(a, b)) == 0 && len(Without(b, a)) == 0
}

func lastOf(chain []*x509.Certificate) *x509.Certificate { return chain[len(chain)-1] }
