package interop_test

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
)

// A warning that a healthy cluster earns teaches people to ignore all warnings. These clusters have TLS, and are reached
// over ssh, with the recipe as tidal prints it.
func TestHealthyClusterEarnsNoWarningIdleOrBusy(t *testing.T) {
	for profile, start := range map[string]func(*testing.T) *foreignSystem{
		"etcd": startEtcd, "nats": startNATS, "valkey": startValkey, "patroni": startPatroni,
	} {
		t.Run(profile, func(t *testing.T) {
			c := startCertified(t, profile, start)
			c.awaitPlan(t)

			c.requireNoWarning("idle")
			c.underLoad(t, func() { c.requireNoWarning("busy") })
		})
	}
}

// requireNoWarning runs each command once, because a false alarm may pass by the second attempt.
func (c *certifiedSystem) requireNoWarning(state string) {
	// A busy machine fails attempts of the canary, so other tests count those.
	const roll = "roll --yes --settle 1s --max-refusals 1000"

	for _, line := range []string{"status", "check", "certs check", "certs renew", "certs renew --all", roll, "status"} {
		code, stdout, stderr := c.tidal(c.t, append(strings.Fields(line), "--cluster", c.profile)...)
		output := string(stdout) + string(stderr)

		forbidsStop := line == "status" && strings.Count(output, " yes\n") != len(c.All)
		if code != 0 || forbidsStop || harness.FirstWarning(output) != "" {
			c.t.Errorf("%s: tidal %s exits with %d:\n%s", state, line, code, output)
		}
	}
}
