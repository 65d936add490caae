package server_test

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
)

// emptyIssuer has a trust record, and fails the test with a panic if it is asked for more.
type emptyIssuer struct{ server.Issuer }

func (emptyIssuer) Trust() (api.SignedTrust, error) { return api.SignedTrust{}, nil }

func TestRoutesWithoutCertificateLimitSizeAndRateByAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := server.New(server.Options{Node: "a", Rows: kv.New(kv.Options{}), Issuer: emptyIssuer{}, Log: slog.New(slog.DiscardHandler)}).Handler()
		want := func(status int, from, route, body string) {
			t.Helper()
			method, path, _ := strings.Cut(route, " ")
			r, w := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
			r.RemoteAddr = from
			h.ServeHTTP(w, r)
			if w.Code != status {
				t.Fatalf("%s from %s: %d %s, want %d", route, from, w.Code, w.Body, status)
			}
		}
		want(http.StatusRequestEntityTooLarge, "192.0.2.9:1", "POST /v1/certs/enrol", strings.Repeat(" ", 8<<10+1))
		for range 100 {
			want(http.StatusOK, "192.0.2.1:1", "GET /v1/certs/trust", "")
		}
		for _, route := range []string{"GET /v1/certs/trust", "GET /v1/certs/keys/" + strings.Repeat("0", 64), "POST /v1/certs/enrol"} {
			want(http.StatusTooManyRequests, "192.0.2.1:2", route, "")
		}
		want(http.StatusOK, "192.0.2.2:1", "GET /v1/certs/trust", "")
		<-time.After(time.Second)
		want(http.StatusOK, "192.0.2.1:1", "GET /v1/certs/trust", "")
	})
}
