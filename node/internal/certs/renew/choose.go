package renew

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/pki/certrules"
)

func lifetime(leaf *x509.Certificate) time.Duration {
	return max(leaf.NotAfter.Sub(leaf.NotBefore)-certrules.Backdate, 0)
}

// DueAt returns the time to renew a certificate: after 40 to 50 % of its life. The serial number supplies the jitter.
func DueAt(leaf *x509.Certificate) time.Time {
	life := lifetime(leaf)
	serial := append([]byte{0}, leaf.SerialNumber.Bytes()...)
	return leaf.NotAfter.Add(-life/2 - life/10/256*time.Duration(serial[len(serial)-1]))
}

// judge decides which chains a key may use.
type judge struct {
	record   *Record
	identity string
	public   []byte
	host     string   // that the certificate must cover, or ""
	names    []string // that it should have, and no others; nil: any
	retired  []string // issuer keys
	own      string   // the holder's issuer key, or ""
	now      time.Time
}

// check returns the reason why a chain must not be used. A date that is not valid yet counts too, so that a holder
// recovers from a clock that was ahead.
func (j *judge) check(chain []*x509.Certificate) error {
	switch {
	case len(chain) == 0:
		return errors.New("there is no certificate")
	case !bytes.Equal(chain[0].RawSubjectPublicKeyInfo, j.public) || identityOf(chain[0]) != j.identity:
		return errors.New("the certificate is for another key or identity")
	case j.record.IssuerOf(chain) == nil:
		return fmt.Errorf("the issuer %q is not in the trust record", chain[0].Issuer.CommonName)
	}
	uses := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	if api.NodeOf(j.identity) != "" {
		uses = append(uses, x509.ExtKeyUsageServerAuth)
	}
	for _, use := range uses {
		if err := j.record.verifyChain(chain, x509.VerifyOptions{DNSName: j.host, CurrentTime: j.now, KeyUsages: []x509.ExtKeyUsage{use}}); err != nil {
			if misdated(err) {
				return fmt.Errorf("the clocks of this machine and of issuer %s differ, or the certificate is old: %w", j.record.IssuerOf(chain).Node, err)
			}
			return err
		}
	}
	return nil
}

func misdated(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// grade orders chains by how much a holder wants them.
type grade int

const (
	unusable grade = iota
	// withdrawn: a node says that the issuer is retired or revoked. That statement is not signed, so such a chain still
	// beats none.
	withdrawn
	due
	// selfSigned: the holder's own issuer signed it. Another issuer's signature shows that two clocks agree.
	selfSigned
	good
)

func (j *judge) grade(chain []*x509.Certificate) grade {
	switch {
	case j.check(chain) != nil:
		return unusable
	case slices.Contains(j.retired, certrules.KeyOf(chain[1])):
		return withdrawn
	case !j.now.Before(DueAt(chain[0])) || (j.names != nil && !HasNames(chain[0], j.names)):
		return due
	case certrules.KeyOf(chain[1]) == j.own:
		return selfSigned
	}
	return good
}

// best returns the chain to use: current, unless an offer is better.
func (j *judge) best(current []*x509.Certificate, offers [][]*x509.Certificate) []*x509.Certificate {
	best := current
	have := j.grade(current)
	for _, offer := range offers {
		g := j.grade(offer)
		// A certificate from the operator's authority works until it expires, so an issuer in doubt does not replace it.
		if g == withdrawn && j.works(current) {
			continue
		}
		if g > have || (g == due && have == due && offer[0].NotAfter.After(best[0].NotAfter)) {
			best = offer
			have = g
		}
	}
	return best
}

// works reports whether the cluster's roots accept a chain, whoever has issued it.
func (j *judge) works(chain []*x509.Certificate) bool {
	return len(chain) > 0 && j.record.verifyChain(chain, x509.VerifyOptions{CurrentTime: j.now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}) == nil
}

// outvoted reports whether two other issuers disagree with the holder's clock, which then must not date a certificate.
func (j *judge) outvoted(offers [][]*x509.Certificate) bool {
	issuers := map[string]bool{}
	for _, offer := range offers {
		if misdated(j.check(offer)) && certrules.KeyOf(offer[1]) != j.own {
			issuers[certrules.KeyOf(offer[1])] = true
		}
	}
	return len(issuers) >= 2
}

// explain returns why the answers held no good chain.
func (j *judge) explain(answers []answer) error {
	errs := make([]error, 0, len(answers))
	for _, a := range answers {
		if a.err != nil {
			errs = append(errs, a.err)
		} else if err := j.check(decodeChain([]byte(a.Chain))); err != nil {
			errs = append(errs, fmt.Errorf("an offered certificate is not valid: %w", err))
		} else {
			errs = append(errs, errors.New("an offered certificate is due, or its issuer is retired"))
		}
	}
	return mostTelling(errs)
}

func offersOf(answers []answer) (offers [][]*x509.Certificate) {
	for _, a := range answers {
		if a.err == nil {
			offers = append(offers, decodeChain([]byte(a.Chain)))
		}
	}
	return offers
}

// lacksHost reports whether an offer would do, except that it does not cover the holder's host.
func (j *judge) lacksHost(offer []*x509.Certificate) bool {
	_, lacks := errors.AsType[x509.HostnameError](j.check(offer))
	return lacks
}
