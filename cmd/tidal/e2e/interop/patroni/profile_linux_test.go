package patroni_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/pausedroll"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
)

func TestHealthyPatroniEarnsNoWarningIdleOrBusy(t *testing.T) {
	site.CheckNoWarning(t, "patroni", site.StartPatroni(t))
}

func TestReleasedRollsOfPatroniResumeOnRealServers(t *testing.T) {
	pausedroll.CheckResumeOnRealServers(t, "patroni", site.StartPatroni)
}

func TestProfileRollsPatroni(t *testing.T) { site.CheckProfile(t, "patroni", site.StartPatroni(t)) }
