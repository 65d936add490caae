package pki

import (
	"crypto/x509"
	"fmt"
	"strings"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// ReadCert returns the first leaf certificate in a file, or the first certificate if all are CAs.
func ReadCert(path string) (*x509.Certificate, error) {
	certs, err := readCerts(path)
	if err != nil {
		return nil, err
	}
	return firstLeaf(certs), nil
}

// firstLeaf returns the first certificate that is not a CA, or else certs[0].
func firstLeaf(certs []*x509.Certificate) *x509.Certificate {
	for _, c := range certs {
		if !c.IsCA {
			return c
		}
	}
	return certs[0]
}

// Coverage is the result of matching a name against a certificate.
type Coverage struct {
	Name   string   `json:"name"` // in normalized form
	Covers bool     `json:"covers"`
	By     string   `json:"by,omitempty"`  // the certificate's matching name
	Why    string   `json:"why,omitempty"` // the reason if no name matches
	Names  []string `json:"names"`         // all names in the certificate
}

// Covers checks whether both Go and OpenSSL accept the certificate for a host name or address,
// given without a port.
func Covers(c *x509.Certificate, name string) (Coverage, error) {
	n, err := ParseName(name)
	if err != nil {
		return Coverage{}, err
	}
	if strings.HasPrefix(n.DNS, "*") {
		return Coverage{}, usage("give a concrete host name, as in tidal-7"+n.DNS[1:], "name %q is a wildcard, which clients cannot dial", clip.Input(name))
	}

	out := Coverage{Name: n.String(), Names: certrules.NamesOf(c)}
	for _, have := range out.Names {
		got, err := ParseName(have)
		if err != nil || got.String() != strings.ToLower(have) {
			// Skip names that are invalid or not normalized, because TLS clients differ in how they
			// match them.
			continue
		}
		matchesAddress := got.DNS == "" && n.DNS == "" && got.IP == n.IP
		matchesHost := got.DNS != "" && n.DNS != "" && matches(got.DNS, n.DNS)
		if matchesAddress || matchesHost {
			out.Covers = true
			out.By = have
			return out, nil
		}
	}

	out.Why = whyNotCovered(c, n, out.Names)
	return out, nil
}

func matches(pattern, host string) bool {
	if rest, wild := strings.CutPrefix(pattern, "*."); wild {
		_, parent, _ := strings.Cut(host, ".")
		return parent == rest
	}
	return pattern == host
}

func whyNotCovered(c *x509.Certificate, n Name, names []string) string {
	for _, have := range names {
		rest, wild := strings.CutPrefix(strings.ToLower(have), "*.")
		switch {
		case wild && n.DNS == rest:
			return fmt.Sprintf("%s covers the names below %s, and not %s itself", have, rest, rest)
		case wild && strings.HasSuffix(n.DNS, "."+rest):
			return fmt.Sprintf("%s covers one label before %s, and %s has more", have, rest, n.DNS)
		case n.DNS != "" && strings.HasPrefix(strings.ToLower(have), n.DNS+"."):
			return fmt.Sprintf("it has %s: the short form %s is another name", have, n.DNS)
		case n.DNS != "" && strings.HasPrefix(n.DNS, strings.ToLower(have)+"."):
			return fmt.Sprintf("it has the short form %s: the long form %s is another name", have, n.DNS)
		}
	}
	switch {
	case len(names) == 0 && c.Subject.CommonName != "":
		return fmt.Sprintf("it names no host at all; the common name %q is ignored by every client", clip.Input(c.Subject.CommonName))
	case len(names) == 0:
		return "it names no host at all: it is not for serving"
	case n.DNS == "":
		return "the address is not among its names: " + strings.Join(names, ", ")
	}
	return "none of its names matches: " + strings.Join(names, ", ")
}
