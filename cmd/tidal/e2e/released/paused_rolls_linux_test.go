package released_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/pausedroll"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/tier"
)

// This test records a paused roll of each system with `-record VERSION`. TIDAL_BIN selects the binary of that release.
// Without the flag it records into a temporary directory, which proves that the recorder works.
func TestReleasedRollsAreRecorded(t *testing.T) {
	into := filepath.Join("..", "..", "testdata", "released", *record, pausedroll.Folder)
	if *record == "" {
		tier.SkipBelow(t, tier.Soak)
		into = t.TempDir()
	}

	pausedroll.RecordAndResume(t, into, "etcd", site.StartEtcd)
	pausedroll.RecordAndResume(t, into, "nats", site.StartNATS)
	pausedroll.RecordAndResume(t, into, "patroni", site.StartPatroni)
	pausedroll.RecordAndResume(t, into, "valkey", site.StartValkey)
}

// This test needs no servers, so CI runs it for each change. Each system's folder in e2e/interop resumes the same rolls.
func TestReleasedRollsAreShownAndAbortedWithoutServers(t *testing.T) {
	pausedroll.CheckShowAndAbortWithoutServers(t)
}
