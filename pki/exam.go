package pki

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
	"tidal/pki/handshake"
)

// The sides of a connection that can be at fault.
const (
	SideThis   = "this side"
	SideServer = "the server"
	SideClocks = "the clocks"
)

// ClockSkew is the largest clock difference that Examine does not report.
const ClockSkew = 30 * time.Second

// Check is the result of one check by Examine.
type Check struct {
	Name   string `json:"name"` // handshake, dates, chain, name, identity, accepted, role or clock
	OK     bool   `json:"ok"`
	Side   string `json:"side,omitempty"` // the side at fault, if the check failed
	Detail string `json:"detail"`
	Hint   string `json:"hint,omitempty"`
}

// Exam is the result of Examine.
type Exam struct {
	Host      string    `json:"host"`
	Checks    []Check   `json:"checks"`
	Serial    string    `json:"serial,omitempty"` // the server certificate's serial number
	Identity  string    `json:"identity,omitempty"`
	State     State     `json:"state,omitempty"`
	NotBefore time.Time `json:"not_before,omitzero"`
	NotAfter  time.Time `json:"not_after,omitzero"`
}

// Failed returns the first check that is not OK, or nil.
func (x *Exam) Failed() *Check {
	for i := range x.Checks {
		if !x.Checks[i].OK {
			return &x.Checks[i]
		}
	}
	return nil
}

func (x *Exam) pass(name, format string, args ...any) {
	x.Checks = append(x.Checks, Check{Name: name, OK: true, Detail: fmt.Sprintf(format, args...)})
}

func (x *Exam) fail(name, side, hint, format string, args ...any) {
	x.Checks = append(x.Checks, Check{Name: name, Side: side, Hint: hint, Detail: fmt.Sprintf(format, args...)})
}

// Examine diagnoses mutual TLS with the server on conn, and closes conn. It continues after a
// failed check for as long as the connection works. It also sends a request, because in TLS 1.3 the
// rejection of a client certificate arrives only after the handshake. node is the expected node id,
// or "" for any.
func Examine(ctx context.Context, conn net.Conn, host, node string, k *Keypair, now time.Time) Exam {
	x := &Exam{Host: host}
	defer conn.Close() //nolint:errcheck // nothing is written that matters

	m := k.current.Load()
	var own []tls.Certificate
	if m.cert != nil {
		own = append(own, *m.cert)
	}
	c, result, err := handshake.Over(ctx, conn, host, own, "http/1.1")
	if err != nil {
		x.explainHandshake(err)
		return *x
	}

	x.pass("handshake", "%s", tls.VersionName(result.Version))
	x.checkServer(result.Chain, m.trusted, k.cluster, node, now)
	x.probeServer(ctx, c, m.cert, now)
	return *x
}

func (x *Exam) explainHandshake(err error) {
	var record tls.RecordHeaderError
	var alert tls.AlertError
	switch {
	case errors.As(err, &record):
		x.fail("handshake", SideServer, "is this the right port? a plaintext cluster has no certificates", "it does not speak TLS: %s", err)
	case errors.As(err, &alert):
		x.fail("handshake", SideServer, "check the server's log", "the server aborted the handshake: %s", err)
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed):
		x.fail("handshake", SideServer, "check the server's log", "the server closed the connection during the handshake")
	default:
		x.fail("handshake", SideServer, "", "%s", err)
	}
}

// checkServer verifies the server's certificates.
func (x *Exam) checkServer(certs, roots []*x509.Certificate, cluster, node string, now time.Time) {
	leaf := certs[0]
	x.Serial = Serial(leaf)
	x.Identity = uriOf(leaf)
	x.State = StateOf(leaf, now)
	x.NotBefore = leaf.NotBefore.UTC()
	x.NotAfter = leaf.NotAfter.UTC()

	chain := chainOf(leaf, certs)
	switch x.State {
	case StateExpired:
		x.fail("dates", SideServer, renewalHint(chain[0])+"; no restart is needed", "%s", dateProblem(now, chain))
	case StateEarly:
		x.fail("dates", SideClocks, "check the clock of this machine, then the one that signed it", "%s", dateProblem(now, chain))
	case StateOK, StateDue, StateBroken, StateRevoked:
		x.pass("dates", "valid until %s (%s)", stamp(leaf.NotAfter), x.State)
	}
	x.checkChain(chain, roots, now)

	if cover, err := Covers(leaf, x.Host); err != nil {
		x.fail("name", SideThis, "dial a name that a certificate can have", "%s", err)
	} else if !cover.Covers {
		x.fail("name", SideServer, nameHint(leaf), "its certificate is not valid for %s: %s", cover.Name, cover.Why)
	} else {
		x.pass("name", "%s is covered by %s", cover.Name, cover.By)
	}

	id, err := identityOf(leaf)
	switch {
	case err != nil:
		x.fail("identity", SideServer, "tidal certs makes certificates with an identity", "%s", err)
	case id.Node == "":
		x.fail("identity", SideServer, "serve with the certificate of a node", "its certificate is %s, a client's", id)
	case cluster != "" && id.Cluster != cluster:
		x.fail("identity", SideServer, "is this the right address?", "it is %s, of cluster %s, and this side's certificate is of cluster %s", id, id.Cluster, cluster)
	case node != "" && !id.matchesNode(node):
		x.fail("identity", SideServer, "is this the right address?", "it is node %s, and node %s is wanted", id.Node, node)
	default:
		x.pass("identity", "%s", id)
	}
}

func (x *Exam) checkChain(chain, roots []*x509.Certificate, now time.Time) {
	// The leaf's dates are checked separately, so verify the chain at a time when the leaf is valid.
	at := now
	if now.Before(chain[0].NotBefore) || now.After(chain[0].NotAfter) {
		at = chain[0].NotAfter
	}
	_, err := verify(chain[0], x509.VerifyOptions{
		Roots:         certrules.Pool(roots...),
		Intermediates: certrules.Pool(chain[1:]...),
		CurrentTime:   at,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})

	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	last := chain[len(chain)-1]
	switch {
	case err == nil:
		x.pass("chain", "%d certificates up to a root that is trusted here", len(chain))
	case errors.As(err, &unknown) && len(chain) == 1 && strings.Contains(last.Issuer.CommonName, " issuing "):
		x.fail("chain", SideServer, "its tls.crt must hold the certificate and then its intermediate", "it does not send the intermediate %q that signed its certificate", clip.Input(last.Issuer.CommonName))
	case errors.As(err, &unknown):
		x.explainUnknownAuthority(chain, roots)
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		x.fail("chain", SideServer, "a node's certificate needs both server and client authentication", "its certificate is not made for serving")
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		x.fail("chain", SideServer, "tidal certs renew ca, then renew the leaves", "%s", dateProblem(now, chain))
	default:
		x.fail("chain", SideServer, "", "%s", reason(err))
	}
}

// explainUnknownAuthority finds the side that has missed a rotation, by the ages of the two sides' authorities.
func (x *Exam) explainUnknownAuthority(chain, roots []*x509.Certificate) {
	var theirs *x509.Certificate // the intermediate that has signed the server's certificate
	var ours []time.Time         // when the trusted roots of the same cluster were made
	if len(chain) > 1 {
		theirs = chain[1]
		for _, root := range roots {
			if cluster := certrules.SignsFor(root); cluster != "" && cluster == certrules.SignsFor(theirs) {
				ours = append(ours, root.NotBefore)
			}
		}
	}

	switch {
	case len(ours) > 0 && theirs.NotBefore.Before(slices.MinFunc(ours, time.Time.Compare)):
		x.fail("chain", SideServer, "copy the present tls.crt and bundle.crt from the authority's folder to that node",
			"it uses a retired authority of cluster %s", certrules.SignsFor(theirs))
	case len(ours) > 0 && theirs.NotBefore.After(slices.MaxFunc(ours, time.Time.Compare)):
		x.fail("chain", SideThis, "copy the present bundle.crt and tls.crt from the authority's folder to this machine",
			"it uses an authority of cluster %s that the trust bundle here lacks", certrules.SignsFor(theirs))
	default:
		x.fail("chain", SideThis, "check the address, and that the trust bundle is that of this cluster",
			"no root in the trust bundle signed its chain, which ends at the issuer %q", clip.Input(chain[len(chain)-1].Issuer.CommonName))
	}
}

// probeServer sends requests to find out whether the server accepts our certificate and role.
func (x *Exam) probeServer(ctx context.Context, c *tls.Conn, own *tls.Certificate, now time.Time) {
	br := bufio.NewReader(c)
	live, err := x.get(ctx, c, br, "/health/live")
	if err != nil {
		x.explainRefusal(err, own, now)
		return
	}
	if own == nil {
		x.pass("accepted", "without a certificate of ours")
	} else {
		x.pass("accepted", "the server accepts our certificate %s", uriOf(own.Leaf))
	}

	x.checkClock(live.date, now)
	if own == nil {
		return
	}

	if id, idErr := identityOf(own.Leaf); idErr != nil || id.Role == "" {
		return // a node has no role
	}
	status, err := x.get(ctx, c, br, "/cluster/status/local")
	switch {
	case err != nil:
		x.fail("role", SideServer, "check the server's log", "the status request failed: %s", err)
	case status.code == http.StatusOK:
		x.pass("role", "it answers to %s", uriOf(own.Leaf))
	case status.code == http.StatusUnauthorized, status.code == http.StatusForbidden:
		x.fail("role", SideServer, "use the certificate of a client of this cluster", "it answers %s to %s", status.text, uriOf(own.Leaf))
	default:
		x.fail("role", SideServer, "", "it answers %s", status.text)
	}
}

// probeResponse is the part of a response that Examine reads.
type probeResponse struct {
	code       int
	text, date string
}

func (x *Exam) get(ctx context.Context, c *tls.Conn, br *bufio.Reader, path string) (probeResponse, error) {
	if d, ok := ctx.Deadline(); ok {
		if err := c.SetDeadline(d); err != nil {
			return probeResponse{}, err
		}
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+net.JoinHostPort(x.Host, "443")+path, nil)
	if err != nil {
		return probeResponse{}, err
	}
	if err = r.Write(c); err != nil {
		return probeResponse{}, err
	}
	resp, err := http.ReadResponse(br, r)
	if err != nil {
		return probeResponse{}, err
	}
	defer resp.Body.Close() //nolint:errcheck // the connection is closed anyhow
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, 1<<20))
	return probeResponse{resp.StatusCode, resp.Status, resp.Header.Get("Date")}, err
}

// explainRefusal turns the TLS alert with which the server rejected our certificate into a failed
// check.
func (x *Exam) explainRefusal(err error, own *tls.Certificate, now time.Time) {
	// crypto/tls has no exported value for an alert that it has received, so its text must decide.
	alert := err.Error()
	has := func(word string) bool { return strings.Contains(alert, word) }
	switch {
	case own == nil && (has("certificate required") || has("bad certificate") || has("handshake failure")):
		x.fail("accepted", SideThis, "give --cert and --key", "the server requires a client certificate, and none was given")
	case own == nil:
		x.fail("accepted", SideServer, "check the server's log", "the connection failed after the handshake: %s", alert)
	case has("expired certificate"):
		if StateOf(own.Leaf, now) == StateOK || StateOf(own.Leaf, now) == StateDue {
			x.fail("accepted", SideClocks, "compare the clocks of both machines", "by its clock our certificate is not valid; by ours it is, from %s to %s, and it is %s here", stamp(own.Leaf.NotBefore), stamp(own.Leaf.NotAfter), stamp(now))
			return
		}
		x.fail("accepted", SideThis, dateHint(now, []*x509.Certificate{own.Leaf}), "our certificate: %s", dateProblem(now, []*x509.Certificate{own.Leaf}))
	case has("unknown certificate authority"):
		x.fail("accepted", SideServer, "the server's trust bundle needs our root, or our certificate must come from its authority; is our intermediate in our file?",
			"no root in its trust bundle signed our certificate, issued by %q", clip.Input(own.Leaf.Issuer.CommonName))
	case has("bad certificate"), has("unsupported certificate"), has("certificate unknown"), has("revoked certificate"):
		x.fail("accepted", SideThis, "check the server's log for the reason, and the certificate with tidal certs check",
			"it refuses our certificate %s (serial %s): another cluster's, revoked, without an identity, or not made for dialling", uriOf(own.Leaf), Serial(own.Leaf))
	default:
		x.fail("accepted", SideServer, "check the server's log", "the connection failed after the handshake: %s", alert)
	}
}

func (x *Exam) checkClock(date string, now time.Time) {
	theirs, err := http.ParseTime(date)
	if err != nil {
		return
	}
	switch d := theirs.Sub(now).Round(time.Second); {
	case d > ClockSkew:
		x.fail("clock", SideClocks, "synchronize the clocks: the slower machine may reject new certificates", "its clock is %s ahead of this machine's", d)
	case d < -ClockSkew:
		x.fail("clock", SideClocks, "synchronize the clocks: the slower machine may reject new certificates", "its clock is %s behind this machine's", -d)
	default:
		x.pass("clock", "less than %s apart", ClockSkew)
	}
}

// nameHint says how a node's certificate gets another name.
func nameHint(leaf *x509.Certificate) string {
	if slices.Contains(leaf.Issuer.OrganizationalUnit, nodeIssuerUnit) {
		return "dial it by one of its names, or add this name: tidal certs names add"
	}
	return "dial it by one of its names, or make it a certificate with this one: tidal certs gen --overwrite"
}

// ExamineHandshake checks a handshake as any TLS client with a configuration would, without tidal's rules for identities
// and roles.
func ExamineHandshake(host string, config *tls.Config, result handshake.Result, now time.Time) Exam {
	leaf := result.Chain[0]
	x := Exam{Host: host, Serial: Serial(leaf), State: StateOf(leaf, now), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	x.pass("handshake", "%s; it is no node of tidal, so only TLS is checked", tls.VersionName(result.Version))

	// Wrong dates are a check of their own, so the chain is verified at a time when the leaf is valid.
	dates := fmt.Sprintf("valid from %s until %s (%s)", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339), x.State)
	verifyAt := leaf.NotAfter
	switch x.State {
	case StateExpired:
		x.fail("dates", SideServer, "renew its certificate, and have the server reload it", "%s", dates)
	case StateEarly:
		x.fail("dates", SideClocks, "check the clock of this machine, then the one that signed it", "%s", dates)
	default:
		x.pass("dates", "%s", dates)
		verifyAt = now
	}
	x.checkGeneralChain(result.Chain, config.RootCAs, verifyAt)

	if err := leaf.VerifyHostname(host); err != nil {
		x.fail("name", SideServer, "dial it by one of its names, or give it a certificate with this one", "%s", err)
	} else {
		x.pass("name", "the certificate is valid for %s", host)
	}

	switch {
	case result.Refusal == nil && !result.AsksForCertificate:
		x.pass("accepted", "the server asks for no client certificate")
	case result.Refusal == nil:
		x.pass("accepted", "the handshake admits this client; logins and permissions are not checked")
	case len(config.Certificates) > 0:
		x.fail("accepted", SideThis, "use a valid client certificate from an authority that the server trusts", "the server refuses our certificate: %s", result.Refusal)
	default:
		x.fail("accepted", SideThis, "give --cert and --key", "the server requires a client certificate, and none was given")
	}
	return x
}

func (x *Exam) checkGeneralChain(chain []*x509.Certificate, roots *x509.CertPool, at time.Time) {
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: certrules.Pool(chain[1:]...), CurrentTime: at})
	_, isUnknown := errors.AsType[x509.UnknownAuthorityError](err)
	switch {
	case isUnknown:
		x.fail("chain", SideThis, "name its root with --ca; if that issuer is an intermediate, the server has to send it",
			"no root that is trusted here signed its chain, which ends at the issuer %q", chain[len(chain)-1].Issuer.CommonName)
	case err != nil:
		x.fail("chain", SideServer, "", "%s", err)
	default:
		x.pass("chain", "it leads to a root that is trusted here")
	}
}
