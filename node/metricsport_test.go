package node_test

import (
	"bytes"
	"net"
	"net/http"
	"testing"
	"time"

	"tidal/node/config"
)

// The port needs no certificate, serves nothing but /metrics, and does not hold up
// the start while it is taken.
func TestMetricsPortServesOnlyMetricsWithoutCertificate(t *testing.T) {
	t.Parallel()
	c, scraper := newTestCluster(t, "a"), newTestCluster(t, "metrics")
	taken, err := net.Listen("tcp", scraper.ports["metrics"])
	if err != nil {
		t.Fatal(err)
	}
	c.secure()
	c.startWith("a", func(cfg *config.Config) { cfg.Metrics.Listen = taken.Addr().String() })
	c.ready("a")
	taken.Close()
	c.await("metrics", func() (bool, string) {
		_, body, _ := scraper.do(http.MethodGet, "metrics", "/metrics", nil)
		return bytes.Contains(body, []byte("\ntidal_ready 1\n")), string(body)
	})
	for _, path := range []string{"/v1/tables", "/cluster/status", "/debug/pprof/"} {
		if code, _, _ := scraper.do(http.MethodGet, "metrics", path, nil); code != http.StatusNotFound {
			t.Errorf("GET %s: %d, want 404", path, code)
		}
	}
	c.leave("a")
	if code, _, _ := scraper.do(http.MethodGet, "metrics", "/metrics", nil); code != 0 {
		t.Errorf("the port of a stopped node answers %d", code)
	}
}

func TestIdleConnectionsDoNotDelayScrapes(t *testing.T) {
	c, scraper := newTestCluster(t, "a"), newTestCluster(t, "metrics")
	c.startWith("a", func(cfg *config.Config) { cfg.Metrics.Listen = scraper.ports["metrics"] })
	scraped := func() (bool, string) {
		code, body, _ := scraper.do(http.MethodGet, "metrics", "/metrics", nil)
		return code == http.StatusOK, string(body)
	}
	c.await("metrics", scraped)
	for range 120 { // served 32 at a time until each times out, they would take 30 s
		conn, err := net.Dial("tcp", scraper.ports["metrics"])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	scraper.web = &http.Client{Timeout: 20 * time.Second}
	if ok, why := scraped(); !ok {
		t.Error(why)
	}
}
