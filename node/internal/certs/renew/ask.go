package renew

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
	"tidal/pki/certrules"
)

const (
	askTimeout = 4 * time.Second
	// relayTimeout leaves a relaying node the time to answer within askTimeout.
	relayTimeout = 2 * time.Second
	// stragglers is the wait for the other endpoints after an answer that asks for no change.
	stragglers = 300 * time.Millisecond
	maxAnswer  = 4 * api.MaxTrust
)

// ErrNoAnswer is wrapped by the error of an endpoint that did not answer.
var ErrNoAnswer = errors.New("no answer")

// request is one call of a route that needs no certificate.
type request struct {
	method, path string
	body         []byte
	// verify checks the server before the request is sent. It may be nil if the request holds no secret.
	verify func([]*x509.Certificate) error
}

// call sends a request on a connection of its own, and returns the body of a success and the server's chain.
func (o *Options) call(ctx context.Context, endpoint string, q request) (body []byte, server []*x509.Certificate, _ error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true} //nolint:gosec // answers are signed, and secrets have q.verify
	if q.verify != nil {
		conf.VerifyConnection = func(cs tls.ConnectionState) error { return q.verify(cs.PeerCertificates) }
	}
	transport := &http.Transport{DialContext: o.Dial, TLSClientConfig: conf, DisableKeepAlives: true, TLSHandshakeTimeout: askTimeout}
	defer transport.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, q.method, endpoint+q.path, bytes.NewReader(q.body))
	if err != nil {
		return nil, nil, err
	}
	res, err := transport.RoundTrip(req) // follows no redirect
	if err != nil {
		if errors.Is(err, ErrUntrusted) {
			return nil, nil, fmt.Errorf("%s: %w", endpoint, err)
		}
		return nil, nil, fmt.Errorf("%s: %w: %w", endpoint, ErrNoAnswer, err)
	}
	defer res.Body.Close() //nolint:errcheck // only read
	if body, err = io.ReadAll(io.LimitReader(res.Body, maxAnswer)); err != nil {
		return nil, nil, fmt.Errorf("%s: %w: %w", endpoint, ErrNoAnswer, err)
	}
	if res.StatusCode/100 == 2 && res.TLS != nil {
		return body, res.TLS.PeerCertificates, nil
	}
	var p api.Problem
	if json.Unmarshal(body, &p) != nil || p.Code == "" {
		return nil, nil, fmt.Errorf("%s: %w: status %d, which is not from a node", endpoint, ErrNoAnswer, res.StatusCode)
	}
	return nil, nil, &api.Error{Code: p.Code, Message: p.Detail, Hint: p.Hint}
}

// answer is an endpoint's response to a renewal. Nothing in it is verified.
type answer struct {
	api.Renewal

	server []*x509.Certificate
	err    error
}

// keyPath returns the path at which a key's certificate is.
func keyPath(public []byte) string {
	return "/v1/certs/keys/" + url.PathEscape(certrules.Fingerprint(public))
}

// askAll asks all endpoints at once: a revoked issuer is cut off, never learns of it, and keeps answering. After an
// answer for which settled is true, it waits only briefly for the others.
func (o *Options) askAll(ctx context.Context, endpoints []string, path string, settled func(*answer) bool) []answer {
	ctx, cancel := progress.WithTimeout(ctx, askTimeout)
	defer cancel()
	answers := make([]answer, len(endpoints))
	var all sync.WaitGroup
	for i, endpoint := range endpoints {
		all.Go(func() {
			a := &answers[i]
			var body []byte
			if body, a.server, a.err = o.call(ctx, endpoint, request{method: http.MethodGet, path: path}); a.err != nil {
				return
			}
			if err := json.Unmarshal(body, &a.Renewal); err != nil {
				a.err = fmt.Errorf("%s: %w: %w", endpoint, ErrNoAnswer, err)
			} else if settled != nil && settled(a) {
				time.AfterFunc(stragglers, cancel)
			}
		})
	}
	all.Wait()
	return answers
}

// distinct returns the first endpoints of the lists, without duplicates.
func distinct(limit int, lists ...[]string) (out []string) {
	for _, e := range slices.Concat(lists...) {
		if len(out) < limit && isEndpoint(e) && !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}

// mostTelling returns the error that says most: any other before that of a silent endpoint, and a final one first.
func mostTelling(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	for _, telling := range []func(error) bool{final, func(err error) bool { return !errors.Is(err, ErrNoAnswer) }} {
		if i := slices.IndexFunc(errs, telling); i >= 0 {
			return errs[i]
		}
	}
	if len(errs) == 0 {
		return fmt.Errorf("%w: no other node is known", ErrNoAnswer)
	}
	return errs[0]
}

// final reports whether an error is a refusal that a retry does not change.
func final(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Outcome() == api.OutcomeDone
}
