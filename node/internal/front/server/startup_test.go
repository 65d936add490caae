package server_test

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
)

func TestRequestsDuringStartupWaitOrAreRefused(t *testing.T) {
	for name, test := range map[string]struct {
		hold, opens, wantAfter time.Duration
		want                   int
	}{
		"quick start":    {5 * time.Second, time.Second, time.Second, http.StatusTeapot},
		"slow start":     {5 * time.Second, time.Minute, 5 * time.Second, http.StatusServiceUnavailable},
		"inherited port": {0, time.Minute, time.Minute, http.StatusTeapot},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.DiscardHandler)
			s := server.NewStarting(server.Startup{Node: "a", Hold: test.hold, Log: log})
			defer time.AfterFunc(test.opens, func() {
				teapot := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
				anybody := func(*tls.ConnectionState) (api.Principal, error) { return api.Principal{}, nil }
				s.Configure(server.Options{Node: "a", Identify: anybody, Rows: (&backend{}).service(), Metrics: teapot, Log: log})
				s.Open()
			}).Stop()
			begun, w := time.Now(), httptest.NewRecorder()
			s.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			if w.Code != test.want || time.Since(begun) != test.wantAfter {
				t.Errorf("%s: %d %s after %v, want %d after %v", name, w.Code, w.Body, time.Since(begun), test.want, test.wantAfter)
			}
		})
	}
}
