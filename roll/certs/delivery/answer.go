package delivery

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/pki"
	"tidal/pki/certchain"
	"tidal/pki/certrules"
)

// shortestForDailyTimer is the lifetime whose last third leaves a daily renewal three attempts.
const shortestForDailyTimer = 10 * 24 * time.Hour

// trustStore is a file of trusted authorities, on a node, on a client or on the operator's machine.
type trustStore struct {
	place       string
	authorities []*x509.Certificate
}

// answer sets the chain that a signer has printed beside the chain that it is to replace.
type answer struct {
	present, renewed []*x509.Certificate
	stores           []trustStore
	now              time.Time
}

// chainInAnswer returns the certificate for the requested key, followed by its authorities. A signer such as cfssl
// prints none of those, so the known ones are used too.
func (i *inspection) chainInAnswer(output string, publicKey []byte, known []*x509.Certificate) ([]*x509.Certificate, error) {
	printed, err := certchain.Parse([]byte(output))
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(printed, func(c *x509.Certificate) bool { return bytes.Equal(c.RawSubjectPublicKeyInfo, publicKey) })
	if at < 0 {
		return nil, errors.New("it has no certificate for the key of the request")
	}

	leaf := printed[at]
	return certchain.Sources{Printed: printed, Former: i.chainsToReplace(leaf), Known: known}.Complete(leaf, time.Now())
}

// checkUsable fails if the new certificate would not work somewhere that the present one does.
func (a answer) checkUsable() error {
	return cmp.Or(a.checkKeepsNames(), a.checkKeepsUsages(), a.checkDates(), a.checkTrusted())
}

func (a answer) checkKeepsNames() error {
	present := a.present[0]
	renewed := a.renewed[0]
	if renewed.Subject.CommonName != present.Subject.CommonName {
		return fmt.Errorf("its common name is %q instead of %q", renewed.Subject.CommonName, present.Subject.CommonName)
	}
	if lost := missingFrom(namesOf(renewed), namesOf(present)); len(lost) > 0 {
		return fmt.Errorf("it lacks the names %q", lost)
	}
	return nil
}

func (a answer) checkKeepsUsages() error {
	present := a.present[0]
	renewed := a.renewed[0]
	if renewed.IsCA && !present.IsCA {
		return errors.New("it is the certificate of an authority")
	}
	if !permits(renewed, x509.KeyUsageDigitalSignature) && permits(present, x509.KeyUsageDigitalSignature) {
		return errors.New("it lacks the key usage digitalSignature, which TLS needs")
	}
	if lost := missingFrom(rolesOf(renewed), rolesOf(present)); len(lost) > 0 {
		return fmt.Errorf("it lacks the usages %v", lost)
	}
	return nil
}

func (a answer) checkDates() error {
	renewed := a.renewed[0]
	if renewed.NotBefore.Sub(a.now) > certchain.LongestWaitForClocks {
		return fmt.Errorf("it is not valid before %s", renewed.NotBefore.Format(time.RFC3339))
	}
	if pki.Due(renewed, a.now) || !a.now.Before(renewed.NotAfter) {
		return fmt.Errorf("it is valid only until %s, so it is due for renewal itself", renewed.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// checkTrusted requires that whoever trusts the present certificate accepts the new one, in each of its roles.
func (a answer) checkTrusted() error {
	for _, store := range a.stores {
		if err := a.verify(store); err != nil && certchain.LeadsTo(a.present, store.authorities) {
			return fmt.Errorf("it comes from %q, and those who trust %s would refuse it: %w", a.renewed[0].Issuer, store.place, err)
		}
	}
	return nil
}

func (a answer) verify(store trustStore) error {
	renewed := a.renewed[0]
	options := x509.VerifyOptions{Roots: certrules.Pool(store.authorities...), Intermediates: certrules.Pool(a.renewed[1:]...), CurrentTime: a.now}
	if a.now.Before(renewed.NotBefore) { // The delivery waits for that moment.
		options.CurrentTime = renewed.NotBefore
	}

	// Verify is content with any one of several usages, and an intermediate authority may permit only some.
	for _, usage := range append(rolesOf(a.present[0]), x509.ExtKeyUsageAny) {
		options.KeyUsages = []x509.ExtKeyUsage{usage}
		if _, err := renewed.Verify(options); err != nil {
			return err
		}
	}
	return nil
}

// changes describes the differences that harm nobody whom tidal can see, and that the operator may intend.
func (a answer) changes() []string {
	present := a.present[0]
	renewed := a.renewed[0]
	var changes []string

	if !slices.Equal(attributesOf(present.Subject), attributesOf(renewed.Subject)) {
		changes = append(changes, fmt.Sprintf("its subject is %q instead of %q", renewed.Subject, present.Subject))
	}

	// Vault and step-ca repeat the common name among the names.
	knownNames := append(namesOf(present), strings.ToLower(present.Subject.CommonName))
	if added := missingFrom(knownNames, namesOf(renewed)); len(added) > 0 {
		changes = append(changes, fmt.Sprintf("it has the further names %q", added))
	}
	if added := missingFrom(rolesOf(present), rolesOf(renewed)); len(added) > 0 {
		changes = append(changes, fmt.Sprintf("it has the further usages %v", added))
	}

	// For example, step-ca signs for 24 hours unless it is told otherwise.
	if pki.Lifetime(renewed) < shortestForDailyTimer && pki.Lifetime(present) >= shortestForDailyTimer {
		changes = append(changes, fmt.Sprintf("it lasts only until %s, which is too short for a daily renewal", renewed.NotAfter.Format(time.RFC3339)))
	}
	return append(changes, a.changesOfTrust()...)
}

// remarks describes what the operator should know, and what needs no consent.
func (a answer) remarks() []string {
	present := a.present[0]
	renewed := a.renewed[0]
	var remarks []string

	for _, authority := range certchain.AuthoritiesAbove(renewed, slices.Concat(a.renewed[1:], authoritiesIn(a.stores))) {
		if authority.NotAfter.Before(renewed.NotAfter) {
			remarks = append(remarks, fmt.Sprintf("outlives its authority %q, and stops working with it on %s",
				authority.Subject.CommonName, authority.NotAfter.Format(time.DateOnly)))
		}
	}
	if pki.Lifetime(renewed) < pki.Lifetime(present)/2 {
		remarks = append(remarks, "lasts less than half as long as the present one")
	}

	hasSameAttributes := slices.Equal(attributesOf(present.Subject), attributesOf(renewed.Subject))
	hasSameOrder := slices.EqualFunc(present.Subject.Names, renewed.Subject.Names, func(x, y pkix.AttributeTypeAndValue) bool {
		return x.Type.Equal(y.Type) && fmt.Sprint(x.Value) == fmt.Sprint(y.Value)
	})
	if hasSameAttributes && !hasSameOrder {
		remarks = append(remarks, "has the parts of its subject in another order, which matters to a server that takes the whole subject as a user")
	}
	return remarks
}

func authoritiesIn(stores []trustStore) []*x509.Certificate {
	var all []*x509.Certificate
	for _, store := range stores {
		all = append(all, store.authorities...)
	}
	return all
}

func (a answer) changesOfTrust() []string {
	known := slices.Concat(a.present[1:], a.renewed[1:], authoritiesIn(a.stores))
	for _, store := range a.stores {
		if certchain.LeadsTo(a.renewed, store.authorities) && !certchain.LeadsTo(a.present, store.authorities) {
			return []string{"those who trust " + store.place + " would accept it, although they refuse the present one"}
		}
	}

	// A store may have two roots, while a client that tidal does not know has only the one in use.
	presentAuthorities := certchain.AuthoritiesAbove(a.present[0], known)
	if len(certchain.Without(presentAuthorities, certchain.AuthoritiesAbove(a.renewed[0], known))) == len(presentAuthorities) {
		return []string{fmt.Sprintf("it comes from %q, under another root than the present one, which other clients may not trust", a.renewed[0].Issuer)}
	}
	return nil
}

// namesOf returns all alternative names of a certificate, in sorted order.
func namesOf(certificate *x509.Certificate) []string {
	names := slices.Clone(certificate.EmailAddresses)
	for _, name := range certrules.NamesOf(certificate) {
		names = append(names, strings.ToLower(name))
	}
	for _, address := range certificate.URIs {
		names = append(names, address.String())
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// attributesOf ignores the order and the encoding of a subject's parts, which signers change.
func attributesOf(subject pkix.Name) []string {
	var attributes []string
	for _, attribute := range subject.Names {
		attributes = append(attributes, fmt.Sprintf("%s=%v", attribute.Type, attribute.Value))
	}
	slices.Sort(attributes)
	return attributes
}

// rolesOf returns the sides of a TLS connection that may use a certificate. One without usages is valid for both.
func rolesOf(certificate *x509.Certificate) []x509.ExtKeyUsage {
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	namesNoUsage := len(certificate.ExtKeyUsage) == 0 && len(certificate.UnknownExtKeyUsage) == 0
	if namesNoUsage || slices.Contains(certificate.ExtKeyUsage, x509.ExtKeyUsageAny) {
		return both
	}
	return slices.DeleteFunc(both, func(usage x509.ExtKeyUsage) bool { return !slices.Contains(certificate.ExtKeyUsage, usage) })
}

func permits(certificate *x509.Certificate, usage x509.KeyUsage) bool {
	return certificate.KeyUsage == 0 || certificate.KeyUsage&usage != 0
}

// missingFrom returns those of the wanted items that a list lacks.
func missingFrom[Item comparable](list, wanted []Item) []Item {
	return slices.DeleteFunc(slices.Clone(wanted), func(item Item) bool { return slices.Contains(list, item) })
}

// chainsToReplace returns the chains whose issuers the chain of leaf must still reach: those in the holder's files. If
// the issuer changes, it adds those that are served, because a server with OpenSSL completes a lone certificate from
// its trusted authorities, which may lack the new issuer.
func (i *inspection) chainsToReplace(leaf *x509.Certificate) [][]*x509.Certificate {
	if certchain.HaveSameIssuer(leaf, i.installed.leaf()) {
		return i.installed.chains
	}
	return i.chainsInUse()
}

// chainForFile returns what one of tls.cert_files gets. A file with a lone certificate beside one with the chain, as
// cert.pem is beside fullchain.pem, stays so unless its readers need the chain to reach a new issuer.
func (i *inspection) chainForFile(at int, renewed []*x509.Certificate) []*x509.Certificate {
	present := i.installed.chains[at]
	isLoneBesideChain := len(present) == 1 && len(i.installed.longestChain()) > 1
	if i.cluster.Config.HasSigner() && isLoneBesideChain && certchain.HaveSameIssuer(present[0], renewed[0]) {
		return renewed[:1]
	}
	return renewed
}

// checkKeepsChain fails if an address serves its certificate without the intermediate that has issued it, although
// it served a chain before.
func (e endpoint) checkKeepsChain(former endpoint, wanted []*x509.Certificate) error {
	hasLostChain := len(certchain.IntermediatesOf(former.chain)) > 0 && len(certchain.IntermediatesOf(e.chain)) == 0
	needsChain := len(certchain.IntermediatesOf(slices.Concat(e.chain[:1], former.chain, wanted))) > 0
	if hasLostChain && needsChain {
		return fmt.Errorf("%s no longer serves its intermediate authority, so clients that trust only the root refuse it", e.address.Host)
	}
	return nil
}
