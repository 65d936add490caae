package delivery

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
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

// JudgeDelivered fails if a certificate that is in use after a delivery has a problem, or is about to expire. It goes by
// the time at which the command began, because that has decided which certificates were renewed.
func (s *System) JudgeDelivered(inUse []*Checked, began time.Time) error {
	// A job such as `tidal certs renew && COPY` must go on to copy. `certs check` fails for these.
	inUse = slices.DeleteFunc(inUse, func(checked *Checked) bool { return checked.State == StateNotConfirmed })
	if !s.TracksClients() {
		inUse = s.warnUnlessDeliveryFailed(inUse, began)
	}

	for _, checked := range inUse {
		if err := checkLasts(checked, began); err != nil {
			return fault.WithHint(fault.WithCode(fault.Degraded, err), cmp.Or(checked.Hint, s.renewalHint()))
		}
	}
	for _, checked := range inUse {
		if checked.Problem != "" {
			err := fmt.Errorf("the files are delivered, but not every certificate is known to work: %s: %s", checked.Name, checked.Problem)
			return fault.WithHint(fault.WithCode(fault.Degraded, err), checked.Hint)
		}
	}
	s.Notef("cluster %s: every node serves the certificate that was last issued to it", s.Target.Name)
	return nil
}

// warnUnlessDeliveryFailed returns the certificates whose delivery has failed, and only warns of the others.
// An exit code for those would stop a job such as `tidal certs renew && COPY`, whose clients would then expire.
func (s *System) warnUnlessDeliveryFailed(inUse []*Checked, began time.Time) []*Checked {
	var failed []*Checked
	for _, checked := range inUse {
		expiry := checkLasts(checked, began)
		hint := cmp.Or(checked.Hint, s.renewalHint())

		switch {
		case checked.ShowsFailedDelivery(), checked.IsLeftBehind && expiry != nil:
			failed = append(failed, checked)
		case expiry != nil:
			s.Notef("warning: %v; %s", expiry, hint)
		case checked.Problem != "":
			s.Notef("warning: the certificate of %s is not known to work: %s; %s", checked.Name, checked.Problem, hint)
		}
	}
	return failed
}

// checkLasts fails if a certificate is not valid, or was about to expire when the command began.
func checkLasts(checked *Checked, began time.Time) error {
	certificate := fmt.Sprintf("the certificate of %s at %s", checked.Name, checked.Path)
	switch {
	case checked.State == pki.StateExpired:
		return errors.New(certificate + " has expired")
	case checked.State == pki.StateEarly:
		return errors.New(certificate + " is not valid yet")
	case checked.IsAboutToExpire(began):
		return fmt.Errorf("%s expires in %s", certificate, duration.Left(time.Until(checked.NotAfter)))
	}
	return nil
}

// HintAfterCheck returns the next step for the first certificate that needs one.
func (s *System) HintAfterCheck(all []*Checked, progress Progress) string {
	at := slices.IndexFunc(all, func(checked *Checked) bool { return checked.State != pki.StateOK || checked.Stale })
	switch {
	case at < 0:
		return ""
	case all[at].Silent:
		return cmp.Or(all[at].Hint, "this shows which nodes are down: tidal status --cluster "+shelltext.Quote(s.Target.Name))
	case s.Dir == "":
		return signerAdvice
	case progress.KeepsCertificates():
		return "the nodes get new certificates in the next phase: " + s.NextCommand(progress)
	case all[at].Hint != "" && !all[at].IsInFolder:
		return all[at].Hint
	}
	return s.renewalHint()
}

func (s *System) renewalHint() string {
	return "this renews what is due, and delivers it: " + renewCommand(s.Cluster)
}
