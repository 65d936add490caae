package api_test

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
		{func(c *api.Certificates) { c.NotAfter = now.Add(-time.Hour) }, "the certificate of node b has expired"},
		{func(c *api.Certificates) { c.Due = true }, "node b: its certificate is due, and expires in 300 days: tidal certs renew node/b --cluster NAME"},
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
		o := api.Overview{At: now, Status: formedStatus()}
		for _, n := range []api.Node{fine("a"), {Member: api.Member{Node: "plain"}}, b} {
			local := &api.LocalStatus{Node: n.Node, Certificates: n.Certificates}
			if n.Certificates != nil {
				local.Certificate = &n.Certificates.NotAfter
			}
			o.Members = append(o.Members, api.MemberView{Member: n.Member, Local: local})
		}
		var got []string
		for _, f := range o.Findings() {
			got = append(got, f.Text)
		}
		if all := strings.Join(got, "\n"); (tt.say == "") != (all == "") || !strings.Contains(all, tt.say) {
			t.Errorf("%q, want %q", all, tt.say)
		}
	}
}

func formedStatus() api.Status { return api.Status{ClusterID: api.ClusterID{1}, MetaLeader: "a"} }

func TestRollAndTrialAreFindingsOnlyWhileNobodyCarriesThemOn(t *testing.T) {
	for want, roll := range map[string]api.Roll{
		"":                     {Status: api.RollRunning, Silent: new(int64(2000))},
		"roll-abandoned trial": {Status: api.RollRunning, Silent: new(int64(20_000))},
		"roll-paused trial":    {Status: api.RollPaused},
		"trial":                {Status: api.RollAborted},
	} {
		o := api.Overview{Status: formedStatus(), Roll: &roll, Members: []api.MemberView{{Local: &api.LocalStatus{OnTrial: true}}}}
		var kinds []string
		for _, f := range o.Findings() {
			kinds = append(kinds, f.Kind)
		}
		if got := strings.Join(kinds, " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPausedRollDegradesTheClusterOnlyIfItHasFoundHarm(t *testing.T) {
	for report, want := range map[string]bool{
		`{"failed": true}`:                                 false,
		`{"failed": true, "failed_node": "a"}`:             true,
		`{"failed": true, "paused_for_lost_writes": true}`: true,
	} {
		o := api.Overview{Status: formedStatus(), Roll: &api.Roll{Status: api.RollPaused, Report: []byte(report)}}
		if api.Degraded(o.Findings()) != want {
			t.Errorf("%s: %+v", report, o.Findings())
		}
	}
}

func TestCertificateThatAllNodesShareIsNoFinding(t *testing.T) {
	now := time.Now()
	shared := &api.Certificates{Identity: "spiffe://prod/node/*", Key: "k", NotAfter: now.Add(8000 * time.Hour)}
	o := api.Overview{At: now, Status: formedStatus()}
	for _, node := range []string{"a", "b"} {
		o.Members = append(o.Members, api.MemberView{Local: &api.LocalStatus{Node: node, Certificates: shared}})
	}

	if findings := o.Findings(); len(findings) > 0 {
		t.Errorf("the findings are %+v", findings)
	}
}
