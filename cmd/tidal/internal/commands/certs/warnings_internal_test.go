package certs

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

// Each problem of a certificate causes a warning. A node without certificates causes none.
func TestEachCertificateProblemCausesAWarning(t *testing.T) {
	now := time.Now()
	fine := func(node string) api.Node {
		return api.Node{Member: api.Member{Node: node}, Certificates: &api.Certificates{
			Identity: "spiffe://prod/node/" + node, Key: node, NotAfter: now.Add(300 * 24 * time.Hour), Roots: []api.Root{{Fingerprint: "1", Subject: "tidal root", NotAfter: now.Add(9000 * time.Hour)}},
		}}
	}
	for _, tt := range []struct {
		spoil func(c *api.Certificates)
		say   string
	}{
		{func(*api.Certificates) {}, ""},
		{func(c *api.Certificates) { c.NotAfter = now.Add(-time.Hour) }, "node b: its certificate expired at"},
		{func(c *api.Certificates) { c.Due, c.NotAfter = true, now.Add(50*time.Hour) }, "node b: its certificate is due, and expires in 2d: tidal certs renew node/b"},
		{func(c *api.Certificates) { c.Due, c.Roots[0].Subject = true, "Corp Root" }, "renew it at its authority"},
		{func(c *api.Certificates) { c.Problem = "tls.crt: no" }, "node b: it cannot use its certificate files, and keeps the previous certificates: tls.crt: no"},
		{func(c *api.Certificates) { c.Roots[0].NotAfter = now.Add(time.Hour) }, "the trusted root tidal root expires at"},
		{func(c *api.Certificates) { c.Roots[0].NotAfter = now.Add(8000 * time.Hour) }, "`tidal certs rotate` replaces it"},
		{func(c *api.Certificates) { c.Condemned = true }, "node b: its key is revoked"},
		{func(c *api.Certificates) { c.Key = "a" }, "nodes a and b have the same key"},
		{func(c *api.Certificates) { c.Roots[0].Fingerprint = "2" }, "the nodes do not trust the same roots"},
		{func(c *api.Certificates) { c.Identity = "spiffe://prod/node/*" }, "shared certificates are in use (nodes b)"},
		{func(c *api.Certificates) { c.Identity, c.NotAfter = "spiffe://prod/node/*", now.Add(-time.Hour) }, "tidal certs renew node/_shared"},
	} {
		b := fine("b")
		tt.spoil(b.Certificates)
		got := Warnings([]api.Node{fine("a"), {Member: api.Member{Node: "plain"}}, b}, now)
		if all := strings.Join(got, "\n"); (tt.say == "") != (all == "") || !strings.Contains(all, tt.say) {
			t.Errorf("%q, want %q", all, tt.say)
		}
	}
}
