package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/pki/handshake"
	"tidal/roll/certs/delivery"
	"tidal/roll/contexts"
	"tidal/roll/systems"
)

// examineAnyServer checks the connection to a server. A tidal node gets all of tidal's checks, and
// any other server only the general checks of TLS. If node is not empty, the server is taken to be
// a tidal node.
func (a *app) examineAnyServer(ctx context.Context, address *url.URL, node string, files pki.Files) (pki.Exam, error) {
	pair, unfitForTidal := pki.LoadClient(files, time.Now())
	examineNode := func() (pki.Exam, error) {
		if unfitForTidal != nil {
			return pki.Exam{}, fault.WithCode(fault.Auth, fmt.Errorf("this side: %w", unfitForTidal))
		}
		return a.examine(ctx, address.Host, address.Hostname(), node, pair)
	}

	config, err := contexts.ClientTLS(files)
	if err != nil || node != "" {
		// If the files are unreadable, examineNode gives a better explanation than err does.
		return examineNode()
	}

	limited, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	result, err := handshake.Try(limited, address, config.Certificates)
	if errors.Is(err, handshake.ErrTimeout) {
		err = fmt.Errorf("%w: %s sends nothing for %s", client.ErrUnreachable, address.Host, verifyTimeout)
		return pki.Exam{}, fault.WithHint(err, "the server's process is frozen, its machine is overloaded, or a firewall drops the connection")
	}
	if err != nil {
		return failedHandshake(address, err)
	}

	if address.Scheme == "" && mayBeTidal(limited, address, config, result) {
		return examineNode()
	}
	return judgeHandshake(address.Hostname(), config, result), nil
}

func failedHandshake(address *url.URL, cause error) (pki.Exam, error) {
	if failure, ok := errors.AsType[*net.OpError](cause); ok && failure.Op == "dial" {
		err := fmt.Errorf("%w: %s: %w", client.ErrUnreachable, address.Host, failure.Err)
		return pki.Exam{}, fault.WithHint(err, "is the server running, and is this its address?")
	}
	check := pki.Check{
		Name:   "handshake",
		Side:   pki.SideServer,
		Detail: "it does not speak TLS with this client: " + cause.Error(),
		Hint:   "is this the right port? For PostgreSQL write postgres://HOST:PORT, and for NATS nats://HOST:PORT",
	}
	return pki.Exam{Host: address.Hostname(), Checks: []pki.Check{check}}, nil
}

// mayBeTidal reports whether a server could be a tidal node, and returns true in case of doubt. The
// certificate alone does not tell, since tidal issues certificates for other systems too. So
// mayBeTidal also sends an HTTP request, but only if the server agrees to HTTP in the TLS
// handshake. Valkey would log such a request as an attack.
func mayBeTidal(ctx context.Context, address *url.URL, config *tls.Config, first handshake.Result) bool {
	hasIdentity := slices.ContainsFunc(certrules.Identities(first.Chain[0]), func(uri string) bool {
		_, err := pki.ParseIdentity(uri)
		return err == nil
	})
	if !hasIdentity {
		return false
	}
	if offer, err := handshake.Try(ctx, address, config.Certificates, "http/1.1"); err != nil || offer.Protocol == "" {
		return false
	}

	unverified := config.Clone()
	// Skipping verification is safe, because the response only decides which checks to run, and
	// those checks verify the server.
	unverified.InsecureSkipVerify = true
	transport := &http.Transport{TLSClientConfig: unverified, DisableKeepAlives: true}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address.Host+"/health/live", http.NoBody)
	if err != nil {
		return true
	}

	response, err := transport.RoundTrip(request)
	if err != nil {
		return true
	}
	_ = response.Body.Close() // Only the status and the headers are needed.
	return response.StatusCode != http.StatusNotFound && response.Header.Get("Cache-Control") == "no-store"
}

// judgeHandshake checks a handshake as any TLS client would, without tidal's rules for identities
// and roles.
func judgeHandshake(host string, config *tls.Config, result handshake.Result) pki.Exam {
	leaf := result.Chain[0]
	name := pki.Check{Name: "name", OK: true, Detail: "the certificate is valid for " + host}
	if err := leaf.VerifyHostname(host); err != nil {
		name = pki.Check{
			Name:   "name",
			Side:   pki.SideServer,
			Detail: err.Error(),
			Hint:   "dial it by one of its names, or give it a certificate with this one",
		}
	}
	return pki.Exam{
		Host:      host,
		Serial:    pki.Serial(leaf),
		State:     delivery.StateByDates(leaf),
		NotBefore: leaf.NotBefore,
		NotAfter:  leaf.NotAfter,
		Checks: []pki.Check{
			{
				Name:   "handshake",
				OK:     true,
				Detail: tls.VersionName(result.Version) + "; it is no node of tidal, so only TLS is checked",
			},
			judgeDates(leaf),
			judgeChain(result.Chain, config.RootCAs),
			name,
			judgeAcceptance(result, len(config.Certificates) > 0),
		},
	}
}

func judgeDates(leaf *x509.Certificate) pki.Check {
	state := delivery.StateByDates(leaf)
	check := pki.Check{
		Name:   "dates",
		Detail: fmt.Sprintf("valid from %s until %s (%s)", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339), state),
	}
	switch state {
	case pki.StateExpired:
		check.Side = pki.SideServer
		check.Hint = "renew its certificate, and have the server reload it"
	case pki.StateEarly:
		check.Side = pki.SideClocks
		check.Hint = "check the clock of this machine, then the one that signed it"
	default:
		check.OK = true
	}
	return check
}

func judgeChain(chain []*x509.Certificate, roots *x509.CertPool) pki.Check {
	options := x509.VerifyOptions{Roots: roots, Intermediates: certrules.Pool(chain[1:]...)}
	// judgeDates reports wrong dates separately, so verify the chain at a time when the leaf is valid.
	if !judgeDates(chain[0]).OK {
		options.CurrentTime = chain[0].NotAfter
	}
	_, err := chain[0].Verify(options)
	if _, isUnknown := errors.AsType[x509.UnknownAuthorityError](err); isUnknown {
		return pki.Check{
			Name:   "chain",
			Side:   pki.SideThis,
			Detail: fmt.Sprintf("no root that is trusted here signed its chain, which ends at the issuer %q", chain[len(chain)-1].Issuer.CommonName),
			Hint:   "name its root with --ca; if that issuer is an intermediate, the server has to send it",
		}
	}
	if err != nil {
		return pki.Check{Name: "chain", Side: pki.SideServer, Detail: err.Error()}
	}
	return pki.Check{Name: "chain", OK: true, Detail: "it leads to a root that is trusted here"}
}

func judgeAcceptance(result handshake.Result, hasCertificate bool) pki.Check {
	check := pki.Check{Name: "accepted", OK: result.Refusal == nil}
	switch {
	case check.OK && !result.AsksForCertificate:
		check.Detail = "the server asks for no client certificate"
	case check.OK:
		check.Detail = "the handshake admits this client; logins and permissions are not checked"
	case hasCertificate:
		check.Side = pki.SideThis
		check.Detail = "the server refuses our certificate: " + result.Refusal.Error()
		check.Hint = "use a valid client certificate from an authority that the server trusts"
	default:
		check.Side = pki.SideThis
		check.Detail = "the server requires a client certificate, and none was given"
		check.Hint = "give --cert and --key"
	}
	return check
}

// serverAddress parses the value of --server. It drops the scheme, except for postgres and nats,
// which need their own handshakes.
func serverAddress(server string) (*url.URL, error) {
	host, port, err := hostPort(server)
	if err != nil {
		return nil, err
	}
	usualPorts := map[string]string{"postgres": systems.PostgresPort, "nats": systems.NATSClientPort}
	if given, invalid := url.Parse(server); invalid == nil && given.Host != "" && usualPorts[given.Scheme] != "" {
		port = cmp.Or(given.Port(), usualPorts[given.Scheme])
		return &url.URL{Scheme: given.Scheme, Host: net.JoinHostPort(host, port)}, nil
	}
	return &url.URL{Host: net.JoinHostPort(host, port)}, nil
}
