package delivery_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

func TestAnyTLSServerIsJudgedByTheRulesOfTLS(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.tidal(check+" --server "+s.address("a"), fault.OK, "only TLS is checked.*admits this client")
	s.tidal("certs check --server "+s.address("a")+" --ca "+s.path("certs/bundle.crt"), fault.Auth, "the server requires")
	s.tidal(check+" --name db.example.com", fault.Failed, "not db.example.com")

	stranger := httptest.NewTLSServer(http.NotFoundHandler())
	defer stranger.Close()
	s.must(os.WriteFile(s.path("stranger.crt"), certrules.EncodePEM(stranger.Certificate()), 0o600))
	trusting := "certs check --ca " + s.path("stranger.crt") + " --server "
	s.tidal(trusting+stranger.URL, fault.OK, "asks for no client certificate")
	s.tidal(trusting+strings.Replace(stranger.URL, "127.0.0.1", "localhost", 1), fault.Auth, "name +failed: the server")
	s.tidal(check+" --server "+stranger.URL, fault.Auth, "chain +failed: this side")

	expired := newSite(t, 100*day)
	expired.tidal("certs renew --no-delivery --dir "+expired.path("certs"), fault.OK, "")
	expired.tidal(check+" --server "+expired.address("a"), fault.Auth, "dates +failed: the server.*chain +ok")
}
