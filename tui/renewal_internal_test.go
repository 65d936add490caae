package tui

import (
	"testing"
	"time"

	"tidal/node/api"
)

func TestNodeDetailShowsItsIssuerAndNextRenewal(t *testing.T) {
	f := healthyCluster()
	local := f.p.Locals["a"]
	local.Status.Renewal = &api.RenewalStatus{IssuedBy: "b", Next: local.At.Add(100 * time.Hour), Issuer: true, Problem: "no answer"}
	f.p.Locals["a"] = local
	m := screenOf(t, f, "none", true, 100, 50).byName()
	m.press("enter")
	m.matches(t, `renewal +in 4d.*, signed by b`, "not renewed: no answer", `issuer +signs certificates`)
}
