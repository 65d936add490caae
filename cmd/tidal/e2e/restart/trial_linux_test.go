package restart_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// trialCluster has three nodes of release A, and a file with release B.
type trialCluster struct {
	*rig.Cluster

	releaseB string
}

func newTrialCluster(t *testing.T, sharedPath bool) trialCluster {
	t.Helper()
	c := trialCluster{Cluster: rig.NewCluster(t, rig.Options{Nodes: 3, Direct: true})}
	c.releaseB = filepath.Join(c.Dir, "release-b")
	rig.MarkedBinary(t, c.releaseB, versionB, levelsB)
	for _, n := range c.Nodes {
		n.Program = filepath.Join(c.Dir, n.ID+"-bin", "tidal")
		if sharedPath {
			n.Program = filepath.Join(c.Dir, "bin", "tidal")
		}
		rig.MarkedBinary(t, n.Program, versionA, levelsA)
	}
	c.StartAll(t)
	c.CreateTables(t, 1)
	return c
}

// supervisedRoll runs `tidal roll`, and meanwhile starts each node that has ended. Before each
// look at a node it calls disturb, which may be nil.
func (c trialCluster) supervisedRoll(t *testing.T, line string, code int, disturb func(*rig.Node)) string {
	t.Helper()
	var output bytes.Buffer
	cmd := c.RollCmd(t, strings.Fields(line+" --yes --settle 0s")...)
	cmd.Stdout = &output
	cmd.Stderr = &output
	rolling, ended := context.WithCancel(t.Context())
	go func() {
		defer ended()
		cmd.Run()
	}()
	for rolling.Err() == nil {
		for _, n := range c.Nodes {
			if disturb != nil {
				disturb(n)
			}
			if !n.Running() {
				n.Start(t, "")
			}
		}
		rig.Pause(200 * time.Millisecond)
	}
	t.Logf("roll %s:\n%s", line, &output)
	if got := cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("exit code %d, want %d", got, code)
	}
	return output.String()
}

func isRelease(path, version string) bool {
	content, _ := os.ReadFile(path)
	return bytes.Contains(content, []byte(version))
}

// wantNode checks a node's running and installed release, and that it has a guard only on trial.
func (c trialCluster) wantNode(t *testing.T, i int, running, installed string) {
	t.Helper()
	n := c.Nodes[i]
	if !isRelease(n.Program, installed) {
		t.Errorf("%s has not installed %s", n.ID, installed)
	}
	rig.Eventually(t, rig.Patience, func() error {
		guards := 0
		if running != installed {
			guards = 1
		}
		status := c.Local(t, i)
		if children := childrenOf(n); status.Version != running || status.OnTrial != (guards == 1) || children != guards {
			return fmt.Errorf("%s runs %s with %d children, and is on trial: %t", n.ID, status.Version, children, status.OnTrial)
		}
		return nil
	})
}

// childrenOf counts the child processes of a node, including zombies.
func childrenOf(n *rig.Node) (count int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, path := range paths {
		status, _ := os.ReadFile(path)
		count += bytes.Count(status, fmt.Appendf(nil, "\nPPid:\t%d\n", n.Process.PID()))
	}
	return count
}

func (c trialCluster) wantEverywhere(t *testing.T, version string) {
	t.Helper()
	for i := range c.Nodes {
		c.wantNode(t, i, version, version)
	}
}

// pauseAfterOneNode begins an upgrade, and returns the index of the node on trial.
func (c trialCluster) pauseAfterOneNode(t *testing.T) int {
	t.Helper()
	c.supervisedRoll(t, "--pause-after 1 --binary "+c.releaseB, 8, nil)
	for i := range c.Nodes {
		if c.Local(t, i).Version == versionB {
			c.wantNode(t, i, versionB, versionA)
			return i
		}
	}
	t.Fatal("no node was upgraded")
	return 0
}

func TestTrialLastsUntilARollbackOrAnAbort(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := newTrialCluster(t, false)
	first := c.pauseAfterOneNode(t)
	c.Admin(t, 0, "node restart --wait "+c.Nodes[first].ID)
	c.wantNode(t, first, versionB, versionA)
	c.Admin(t, 7, "cluster finalize --yes", "is on trial")
	for range 2 {
		c.supervisedRoll(t, "rollback", 0, nil)
		c.wantEverywhere(t, versionA)
	}
	c.Admin(t, 0, "roll history", "upgrade to "+versionB+", rolled back")

	first = c.pauseAfterOneNode(t)
	c.Admin(t, 0, "roll abort")
	c.wantNode(t, first, versionB, versionB)
	if path, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", c.Nodes[first].Process.PID())); path != c.Nodes[first].Program {
		t.Errorf("the system shows the binary as %q: %v", path, err)
	}
}

func TestTrialsOnASharedPathKeepThePreviousBinary(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := newTrialCluster(t, true)
	c.supervisedRoll(t, "--binary "+c.releaseB, 0, nil)
	c.wantEverywhere(t, versionB)
	c.supervisedRoll(t, "rollback", 0, nil)
	c.wantEverywhere(t, versionA)
}

func TestTrialIsConfirmedWhenTheCommandOfTheReleaseBeforeEndsTheRoll(t *testing.T) {
	released := rig.Foreign(t, "tidal-0.8.0")
	t.Parallel()
	c := newTrialCluster(t, false)
	c.pauseAfterOneNode(t)
	for _, code := range []int{8, 0} { // the plan pauses after each node
		cmd := c.RollCmd(t, "resume")
		cmd.Path = released
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code {
			t.Fatalf("want exit code %d:\n%s", code, out)
		}
	}
	c.Admin(t, 0, "cluster finalize --yes", "has feature level 2")
	c.wantEverywhere(t, versionB)
}

func TestTrialThatHangsOrMisreadsItsFilesIsRolledBack(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := newTrialCluster(t, false)
	for defect, shown := range map[string]string{
		`trap '' QUIT; exec sleep 300`:   "no progress for 10s",
		`set -- serve --config /nowhere`: "log: tidal: the binary on trial has ended",
	} {
		bad := filepath.Join(c.Dir, "bad")
		script := fmt.Sprintf("#!/bin/sh\nif [ \"$1\" = serve ]; then %s; fi\nexec %s \"$@\"\n", defect, c.releaseB)
		if err := os.WriteFile(bad, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		output := c.supervisedRoll(t, "--rollback-on-failure --stall 20s --binary "+bad, 11, func(n *rig.Node) {
			if !n.Running() && n.Process.State().ExitCode() == 3 {
				t.Errorf("%s has exited with 3, after which systemd starts nothing", n.ID)
			}
		})
		if !strings.Contains(output, shown) {
			t.Errorf("the output lacks %q", shown)
		}
		c.wantEverywhere(t, versionA)
	}
}

func TestRollbackAsksForANodeThatNoSupervisorStarts(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := newTrialCluster(t, false)
	first := c.Nodes[c.pauseAfterOneNode(t)]
	first.Kill()
	_, output := c.Tidal(t, c.AsAdmin("roll", "rollback", "--yes", "--stall", "2s")...)
	if strings.Count(output, "hint: start the node") != 2 {
		t.Errorf("want the hint at the start of the wait, and at its end:\n%s", output)
	}
	first.Start(t, "")
	c.Healthy(t, rig.Patience)
	c.Admin(t, 0, "roll rollback --yes", "is done: no node needed a restart")
	c.wantEverywhere(t, versionA)
}

func TestRollbackCuresNodesThatKeepCrashing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := newTrialCluster(t, false)
	c.supervisedRoll(t, "--binary "+c.releaseB, 0, nil)
	const lifetime = 4 * time.Second
	crashAt := map[*rig.Node]time.Time{}
	for i, n := range c.Nodes {
		crashAt[n] = time.Now().Add(time.Duration(i) * lifetime / 3)
	}
	c.supervisedRoll(t, "rollback", 0, func(n *rig.Node) {
		if time.Now().Before(crashAt[n]) {
			return
		}
		crashAt[n] = time.Now().Add(lifetime)
		if isRelease(fmt.Sprintf("/proc/%d/exe", n.Process.PID()), versionB) {
			n.Kill()
		}
	})
	c.wantEverywhere(t, versionA)
}

// beginUpgrade starts an upgrade in the background, and returns once a node is on trial.
func (c trialCluster) beginUpgrade(t *testing.T, period string) {
	t.Helper()
	cmd := c.RollCmd(t, "--yes", "--settle", "0s", "--trial", period, "--binary", c.releaseB)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	rig.Eventually(t, rig.ScalePatience, func() error {
		for i := range c.Nodes {
			if c.Local(t, i).OnTrial {
				return nil
			}
		}
		return errors.New("no node is on trial")
	})
}

func TestTrialOfARunningRollIsEndedByRollbackAndAwaitedByFinalize(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := newTrialCluster(t, false)
	c.beginUpgrade(t, "1h")
	c.supervisedRoll(t, "rollback", 0, nil)
	c.wantEverywhere(t, versionA)
	c.beginUpgrade(t, "5s")
	c.Admin(t, 0, "cluster finalize --yes", "waiting for the end of roll", "has feature level 2")
	c.wantEverywhere(t, versionB)
}

func TestTrialThatCrashesDuringAPauseIsNamedByStatusAndAbort(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := newTrialCluster(t, false)
	first := c.Nodes[c.pauseAfterOneNode(t)]
	c.Admin(t, 8, "roll resume")
	first.Kill()
	first.Start(t, "")
	c.Healthy(t, rig.Patience)
	c.awaitStatus(t, 0, "node "+first.ID+" has restarted since roll 1")
	c.Admin(t, 0, "roll abort", "has failed its trial on node "+first.ID)

	// A paused restart is no upgrade, so a rollback must not reach past it unasked.
	c.supervisedRoll(t, "--pause-after 1", 8, nil)
	c.Admin(t, 9, "roll rollback --yes", "has sent no binary")
	c.Admin(t, 0, "roll abort")
	c.supervisedRoll(t, "rollback", 0, nil)
	c.wantEverywhere(t, versionA)
}

func TestRollbackWaitsForNodesThatCrashTogether(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := newTrialCluster(t, false)
	c.supervisedRoll(t, "--binary "+c.releaseB, 0, nil)
	var nextCrash time.Time
	c.supervisedRoll(t, "rollback", 0, func(*rig.Node) {
		if time.Now().Before(nextCrash) {
			return
		}
		for _, n := range c.Nodes {
			if isRelease(fmt.Sprintf("/proc/%d/exe", n.Process.PID()), versionB) {
				n.Kill()
			}
		}
		const supervisorDelay, lifetime = 2 * time.Second, 8 * time.Second
		rig.Pause(supervisorDelay)
		nextCrash = time.Now().Add(lifetime)
	})
	c.wantEverywhere(t, versionA)
	for i, n := range c.Nodes {
		if status := c.Local(t, i); status.CrashesRepeatedly() {
			t.Errorf("%s still counts as crashing, so the status would advise another rollback", n.ID)
		}
	}
}
