package released_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// newBinaryScript is the new binary of the recorded upgrade. The roll's journal names that binary by its hash, so the
// record must hold the very file. A script is small enough for that, and can run any later build.
const newBinaryScript = `#!/bin/sh
exec "$NEW_RELEASE" "$@"
`

// formerBinaryLink is a symbolic link to the binary under test, which the record leaves out. Each node's installed
// binary is a link to this link.
const formerBinaryLink = "former-binary"

// interruptedTrials describes a paused upgrade in which two of three nodes were on trial.
type interruptedTrials struct {
	NewBinary   string `json:"new_binary"` // This is its SHA-256.
	StoppedNode string `json:"stopped_node"`
	KilledNode  string `json:"killed_node"`
}

// upgradeSite is a cluster whose nodes have a folder of binaries each.
type upgradeSite struct {
	*rig.Cluster

	trials interruptedTrials
}

// newUpgradeSite starts nothing. newRelease is the program that newBinaryScript runs.
func newUpgradeSite(t *testing.T, newRelease string) *upgradeSite {
	t.Helper()
	site := &upgradeSite{Cluster: rig.NewCluster(t, rig.Options{Direct: true})}
	must(t, os.Symlink(rig.Binary(t), filepath.Join(site.Dir, formerBinaryLink)))
	for _, n := range site.Nodes {
		n.Program = filepath.Join(site.Dir, n.ID+"-bin", "tidal")
		n.Enter = []string{"env", "NEW_RELEASE=" + newRelease}
	}
	return site
}

// markedRelease returns a build of this tree with the version rig.MarkedVersion. A roll requires the version that its
// plan names, and every later tree can build a binary with this one.
func markedRelease(t *testing.T) string {
	t.Helper()
	if os.Getenv("TIDAL_BIN") == "" {
		return rig.Binary(t)
	}

	path := filepath.Join(t.TempDir(), "tidal")
	stamp := "-X main.stamped=" + rig.MarkedVersion
	_, err := harness.Output(t.Context(), "go", "build", "-buildvcs=false", "-ldflags", stamp, "-o", path, "tidal/cmd/tidal")
	must(t, err)
	return path
}

// trialFolder returns the folder of a node's trial. Its name depends on the path of the node's data directory. The
// rule is repeated here, because one release has to find the folder that another has made.
func (s *upgradeSite) trialFolder(node string) string {
	name := fmt.Sprintf(".tidal.trial-%s-%.4x", node, sha256.Sum256([]byte(s.Data(node))))
	return filepath.Join(s.Dir, node+"-bin", name)
}

// recordedTrialFolder returns the place of a trial's folder in the record, where its name depends on no path.
func (s *upgradeSite) recordedTrialFolder(node string) string {
	return filepath.Join(s.Dir, node+"-trial")
}

// recordTrial records the data directories and the folders of binaries of a paused upgrade. The data includes the
// roll's journal. One node on trial is stopped, as in a reboot, and the other is killed.
func recordTrial(t *testing.T, path string) {
	t.Helper()
	site := newUpgradeSite(t, markedRelease(t))
	for _, n := range site.Nodes {
		must(t, os.Mkdir(filepath.Dir(n.Program), 0o755))
		must(t, os.Symlink(filepath.Join("..", formerBinaryLink), n.Program))
	}
	site.StartAll(t)
	administer(t, site.Cluster, "tables create app", "rows put app before-trial value")

	onTrial := site.pauseUpgradeAfterTwoNodes(t)
	site.Admin(t, 0, "rows put app during-trial value")
	site.trials = interruptedTrials{
		NewBinary:   fmt.Sprintf("%x", sha256.Sum256([]byte(newBinaryScript))),
		StoppedNode: onTrial[0].ID,
		KilledNode:  onTrial[1].ID,
	}
	must(t, onTrial[0].Stop(rig.Patience))
	for _, n := range site.Nodes {
		n.Kill()
	}

	for _, n := range onTrial {
		replaceInFile(t, filepath.Join(site.trialFolder(n.ID), "trial.log"), strings.NewReplacer(site.Dir, recordedFolder))
		must(t, os.Rename(site.trialFolder(n.ID), site.recordedTrialFolder(n.ID)))
	}
	removeNodeSetup(t, site.Cluster)
	must(t, os.RemoveAll(site.Certs()))
	must(t, os.Remove(filepath.Join(site.Dir, formerBinaryLink)))
	writeJSON(t, filepath.Join(site.Dir, "trials.json"), site.trials)
	writeArchive(t, path, site.Dir)
}

// pauseUpgradeAfterTwoNodes begins an upgrade to newBinaryScript, and returns the nodes on trial.
func (s *upgradeSite) pauseUpgradeAfterTwoNodes(t *testing.T) (onTrial []*rig.Node) {
	t.Helper()
	// The plan quotes the name of the file, so that name is relative.
	upgrade := s.RollCmd(t, "--binary", "tidal-new", "--pause-after", "2", "--settle", "0s", "--trial", "1s", "--yes")
	upgrade.Dir = t.TempDir()
	must(t, os.WriteFile(filepath.Join(upgrade.Dir, "tidal-new"), []byte(newBinaryScript), 0o700))
	rig.StartBackground(t, upgrade).Exits(t, 8)

	for i, n := range s.Nodes {
		if s.Local(t, i).OnTrial {
			onTrial = append(onTrial, n)
		}
	}
	if len(onTrial) != 2 {
		t.Fatalf("%d nodes are on trial, want 2", len(onTrial))
	}
	return onTrial
}

// Today's build stands in for both binaries of the recorded upgrade. TestUpgradeFromReleaseAndRollbackKeepData has the
// real release hand a node over to it.
func TestReleasedTrialsFallBackAndThenFinishOrRollBack(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	forEachRecord(t, "trial.zip", checkTrial)
}

func checkTrial(t *testing.T, path string) {
	t.Helper()
	newRelease := markedRelease(t)

	t.Run("finish", func(t *testing.T) {
		t.Parallel()
		site := startRecordedUpgrade(t, path, newRelease)
		formerBinary := site.wantFormerBinaryAfterFailedTrials(t)
		site.repeatTrials(t)

		site.Admin(t, 0, "roll resume", "roll 1 is done")
		site.wantInstalledEverywhere(t, site.trials.NewBinary)
		for _, n := range site.Nodes {
			if previous := site.binariesOf(t, n).Previous; previous == nil || previous.SHA256 != formerBinary {
				t.Errorf("%s keeps %+v, want its former binary", n.ID, previous)
			}
		}
	})

	t.Run("roll back", func(t *testing.T) {
		t.Parallel()
		site := startRecordedUpgrade(t, path, newRelease)
		formerBinary := site.wantFormerBinaryAfterFailedTrials(t)
		// A rollback from the failed trials themselves would demand the release's own binary, by its hash.
		site.repeatTrials(t)

		site.Admin(t, 0, "roll rollback --yes --settle 0s", "the rollback ends roll 1")
		site.wantInstalledEverywhere(t, formerBinary)
	})
}

// startRecordedUpgrade starts the nodes of a record as their supervisors would.
func startRecordedUpgrade(t *testing.T, path, newRelease string) *upgradeSite {
	t.Helper()
	site := newUpgradeSite(t, newRelease)
	readArchive(t, path, site.Dir)
	readJSON(t, filepath.Join(site.Dir, "trials.json"), &site.trials)
	for _, node := range []string{site.trials.StoppedNode, site.trials.KilledNode} {
		must(t, os.Rename(site.recordedTrialFolder(node), site.trialFolder(node)))
	}

	site.StartAll(t)
	return site
}

func (s *upgradeSite) binariesOf(t *testing.T, n *rig.Node) api.Programs {
	t.Helper()
	binaries, err := s.ClientOf(t, n).Programs(t.Context(), s.Scheme()+n.Listen)
	must(t, err)
	return binaries
}

// wantFormerBinaryAfterFailedTrials requires that the nodes have gone back to their former binary, and can say why. It
// returns the SHA-256 of that binary.
func (s *upgradeSite) wantFormerBinaryAfterFailedTrials(t *testing.T) (formerBinary string) {
	t.Helper()
	formerBinary = s.binariesOf(t, s.Nodes[0]).Running.SHA256
	if formerBinary == s.trials.NewBinary {
		t.Fatal("the new binary still runs after its trial has failed")
	}
	s.wantInstalledEverywhere(t, formerBinary)

	reasons := map[string]string{s.trials.StoppedNode: "stopped by a signal", s.trials.KilledNode: "its process ended"}
	for _, n := range s.Nodes {
		reason, wasOnTrial := reasons[n.ID]
		if !wasOnTrial {
			continue
		}
		failed := s.binariesOf(t, n).FailedTrial
		if failed == nil {
			t.Fatalf("%s has not noticed its failed trial", n.ID)
		}
		namesUpgrade := failed.Roll == 1 && failed.SHA256 == s.trials.NewBinary
		explainsFailure := strings.Contains(failed.Why, reason) && len(failed.Log) > 0
		if !namesUpgrade || !explainsFailure {
			t.Errorf("%s reports %+v, want roll 1, the new binary, %q and a log", n.ID, *failed, reason)
		}
	}

	// This finding comes from the journal, and not from the files of the trial.
	rig.Eventually(t, rig.Patience, func() error {
		_, status := s.Tidal(t, s.AsAdmin("status")...)
		if !strings.Contains(status, "node "+s.trials.KilledNode+" has restarted since roll 1 upgraded it") {
			return errors.New("the status does not name the failed trial:\n" + status)
		}
		return nil
	})
	return formerBinary
}

// repeatTrials resumes the recorded roll until the same two nodes are on trial again.
func (s *upgradeSite) repeatTrials(t *testing.T) {
	t.Helper()
	// The roll reports a crash during its pause once, before it accepts that crash.
	s.Admin(t, 8, "roll resume", "the new binary failed its trial on node "+s.trials.KilledNode)
	s.Admin(t, 8, "roll resume", "--pause-after: 2 nodes done")

	onTrial := 0
	for i := range s.Nodes {
		if s.Local(t, i).OnTrial {
			onTrial++
		}
	}
	if onTrial != 2 {
		t.Fatalf("%d nodes are on trial, want 2", onTrial)
	}
}

// wantInstalledEverywhere requires that each node runs a binary, would start it again, and serves the recorded rows.
func (s *upgradeSite) wantInstalledEverywhere(t *testing.T, binary string) {
	t.Helper()
	for i, n := range s.Nodes {
		binaries := s.binariesOf(t, n)
		isRunning := binaries.Running.SHA256 == binary
		isInstalled := binaries.Installed != nil && binaries.Installed.SHA256 == binary
		if !isRunning || !isInstalled {
			t.Errorf("%s runs %+v and has installed %+v, want %s", n.ID, binaries.Running, binaries.Installed, binary)
		}

		// A node installs its binary first, and ends the trial once that is on its disk.
		rig.Eventually(t, rig.Patience, func() error {
			if s.Local(t, i).OnTrial {
				return fmt.Errorf("%s is still on trial", n.ID)
			}
			return nil
		})
	}

	s.Admin(t, 0, "rows list app", "before-trial", "during-trial")
}
