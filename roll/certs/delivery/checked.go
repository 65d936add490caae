package delivery

import (
	"crypto/x509"
	"time"

	"tidal/pki"
)

// KindServed is the kind of a certificate that an address serves.
const KindServed = "served"

// These are the other kinds of a Checked, apart from those of pki.Survey.
const (
	kindFile      = "file" // A node has it, and no address of the recipe serves it.
	kindClient    = "client"
	kindAuthority = "authority"
)

// longestNotice is the most by which a renewal's failure precedes an expiry that it cannot prevent.
const longestNotice = 90 * 24 * time.Hour

// Checked describes one certificate. Name is its node or client, and Path its address or file. Hint is
// set if `certs renew` cannot renew it, and says what does.
type Checked struct {
	pki.Entry

	Issued string `json:"issued,omitempty"` // This is the serial number that should be there.
	Stale  bool   `json:"stale,omitempty"`  // The certificate or the trust is not the one that should be there.
	Silent bool   `json:"silent,omitempty"` // The certificate could not be read.
	// IsUnusable is set beside Silent if the machine has answered, and its files are missing or links.
	IsUnusable bool `json:"-"`
	// IsLeftBehind is set if a renewal has not reached this certificate, although the operator may think so.
	IsLeftBehind bool `json:"-"`
	// IsInFolder is set for a file of tidal's authority, which says nothing about what is in use.
	IsInFolder bool `json:"-"`
	// IsServedForRecipe is set for the certificate at one of the addresses in tls.served.
	IsServedForRecipe bool `json:"-"`

	certificate *x509.Certificate
	refusal     error // The address has refused the recipe's client certificate with it.
}

func describe(kind, name, path string, certificate *x509.Certificate) *Checked {
	entry := pki.Entry{
		Kind:      kind,
		Name:      name,
		Path:      path,
		State:     pki.StateOf(certificate, time.Now()),
		Serial:    pki.Serial(certificate),
		Issuer:    certificate.Issuer.CommonName,
		NotBefore: certificate.NotBefore,
		NotAfter:  certificate.NotAfter,
	}
	return &Checked{Entry: entry, certificate: certificate}
}

func unknown(kind, name, path string, cause error) *Checked {
	return &Checked{Entry: pki.Entry{Kind: kind, Name: name, Path: path, Problem: cause.Error()}, Silent: true}
}

func (c *Checked) markStale(problem string) {
	c.Stale = true
	c.Problem = problem
}

// IsAboutToExpire reports whether the certificate is in the last quarter of its life, and in its last 90 days. That
// is later than it becomes due, so that a renewal does not fail before anybody could copy its result to a client.
func (c *Checked) IsAboutToExpire(at time.Time) bool {
	return c.certificate != nil && c.NotAfter.Sub(at) < min(pki.Lifetime(c.certificate)/4, longestNotice)
}

// ShowsFailedDelivery reports whether an address of the recipe lacks a working certificate of the last delivery.
func (c *Checked) ShowsFailedDelivery() bool {
	return c.IsServedForRecipe && (c.Problem != "" || c.stopsClients())
}

// stopsClients reports whether no client gets an answer at the address, and so neither does tidal.
func (c *Checked) stopsClients() bool { return c.State != pki.StateOK && c.State != pki.StateDue }
