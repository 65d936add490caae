package delivery

// This file makes a new chain reach as far as the former ones did. A client may trust only the root, even if every
// file that tidal knows has the intermediate authorities too.

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

// chainSources holds the certificates from which a chain can be completed.
type chainSources struct {
	printed []*x509.Certificate   // The signer has printed these.
	former  [][]*x509.Certificate // The new chain replaces each of these.
	known   []*x509.Certificate   // These are in the other chains, and in the files of authorities.
}

// complete returns a certificate followed by its authorities. Of two certificates of one authority it takes the one
// that lasts longer.
func (s chainSources) complete(leaf *x509.Certificate, now time.Time) ([]*x509.Certificate, error) {
	inChains := slices.Concat(s.printed, slices.Concat(s.former...))
	authorities := slices.DeleteFunc(slices.Concat(inChains, s.known), func(c *x509.Certificate) bool {
		return c.NotBefore.Sub(now) > longestWaitForClocks
	})
	slices.SortStableFunc(authorities, func(a, b *x509.Certificate) int { return b.NotAfter.Compare(a.NotAfter) })
	usable := slices.DeleteFunc(withoutRoots(authorities), func(c *x509.Certificate) bool { return now.After(c.NotAfter) })

	chain := []*x509.Certificate{leaf}
	for _, former := range s.former {
		intermediates := intermediatesOf(former)
		reaching := pathToIssuerOf(lastOf(slices.Concat(former[:1], intermediates)), leaf, usable)

		if reaching == nil { // The signer has moved to another part of the hierarchy, or to another root.
			above := authoritiesAbove(leaf, authorities)
			reaching = slices.Concat([]*x509.Certificate{leaf}, withoutRoots(above))
			if len(intermediates) > 0 && !slices.ContainsFunc(above, isRoot) {
				return nil, shortChainError(lastOf(reaching), intermediates)
			}
		}
		if len(reaching) > len(chain) {
			chain = reaching
		}
	}

	// Beyond that, the chain has only what the signer or the team has put there, which may include the root.
	wanted := slices.DeleteFunc(without(authorities, chain), func(authority *x509.Certificate) bool {
		return !slices.ContainsFunc(inChains, func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawSubject, authority.RawSubject) && bytes.Equal(c.RawIssuer, authority.RawIssuer)
		})
	})
	return append(chain, authoritiesAbove(lastOf(chain), wanted)...), nil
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
	if hasSameIssuer(certificate, top) {
		return []*x509.Certificate{certificate}
	}

	for _, issuer := range intermediates {
		if !isIssuedBy(certificate, issuer) {
			continue
		}
		if above := pathToIssuerOf(top, issuer, without(intermediates, []*x509.Certificate{issuer})); above != nil {
			return append([]*x509.Certificate{certificate}, above...)
		}
	}
	return nil
}

// hasSameIssuer also tells two keys under one name apart, if both certificates identify their issuer's key.
func hasSameIssuer(a, b *x509.Certificate) bool {
	identifyKeys := len(a.AuthorityKeyId) > 0 && len(b.AuthorityKeyId) > 0
	hasOtherKey := identifyKeys && !bytes.Equal(a.AuthorityKeyId, b.AuthorityKeyId)
	return bytes.Equal(a.RawIssuer, b.RawIssuer) && !hasOtherKey
}

func isRoot(certificate *x509.Certificate) bool { return isIssuedBy(certificate, certificate) }

func withoutRoots(all []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), isRoot)
}

func intermediatesOf(chain []*x509.Certificate) []*x509.Certificate {
	return authoritiesAbove(chain[0], withoutRoots(chain[1:]))
}

func lastOf(chain []*x509.Certificate) *x509.Certificate { return chain[len(chain)-1] }

// chainsToReplace returns those of the holder's files. If the issuer changes, it adds those that are served, because a
// server with OpenSSL completes a lone certificate from its trusted authorities, which may lack the new issuer.
func (i *inspection) chainsToReplace(leaf *x509.Certificate) [][]*x509.Certificate {
	if hasSameIssuer(leaf, i.installed.leaf()) {
		return i.installed.chains
	}
	return i.chainsInUse()
}

// chainForFile returns what one of tls.cert_files gets. A file with a lone certificate beside one with the chain, as
// cert.pem is beside fullchain.pem, stays so unless its readers need the chain to reach a new issuer.
func (i *inspection) chainForFile(at int, renewed []*x509.Certificate) []*x509.Certificate {
	present := i.installed.chains[at]
	isLoneBesideChain := len(present) == 1 && len(i.installed.longestChain()) > 1
	if i.cluster.Config.HasSigner() && isLoneBesideChain && hasSameIssuer(present[0], renewed[0]) {
		return renewed[:1]
	}
	return renewed
}

// checkKeepsChain fails if an address serves its certificate without the intermediate that has issued it, although
// it served a chain before.
func (e endpoint) checkKeepsChain(former endpoint, wanted []*x509.Certificate) error {
	hasLostChain := len(intermediatesOf(former.chain)) > 0 && len(intermediatesOf(e.chain)) == 0
	needsChain := len(intermediatesOf(slices.Concat(e.chain[:1], former.chain, wanted))) > 0
	if hasLostChain && needsChain {
		return fmt.Errorf("%s no longer serves its intermediate authority, so clients that trust only the root refuse it", e.address.Host)
	}
	return nil
}
