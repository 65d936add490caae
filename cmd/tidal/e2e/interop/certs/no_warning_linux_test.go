package certs_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/site"
)

// Each system's own folder runs these commands too, together with rolls. But no change for certificates repeats that.
func TestRenewalOfAHealthyClusterEarnsNoWarning(t *testing.T) {
	for profile, start := range map[string]func(*testing.T) *site.Cluster{
		"etcd": site.StartEtcd, "nats": site.StartNATS, "valkey": site.StartValkey, "patroni": site.StartPatroni,
	} {
		t.Run(profile, func(t *testing.T) {
			c := startCertified(t, profile, start)
			c.AwaitPlan(t)

			c.RequireNoWarning(t, profile, "idle", []string{"certs check", "certs renew", "certs renew --all", "status"})
		})
	}
}
