package site

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// This file checks the comparison around a restart, with damage that no plan can see.

// DescribeWithLogin writes the recipe with further flags that name a login of an application. That login
// shows the certificate of the first node, which the cluster's authority has signed.
func (c *Cluster) DescribeWithLogin(t *testing.T, profile string, flags ...string) {
	t.Helper()
	_, cert, key := c.Files(c.All[0])
	c.Flags = slices.Concat(c.Flags, []string{"--set", "client_cert=" + cert, "--set", "client_key=" + key}, flags)

	c.DescribeUnits(t)
	c.ShareSSHConnections(t)
	c.PrintFile(t, rig.Binary(t), profile)
	c.AwaitPlan(t)
}

// rollAndTell returns all that a roll prints. A busy machine fails attempts of the canary, so other tests count those.
func (c *Cluster) rollAndTell(t *testing.T, flags ...string) (code int, output string) {
	t.Helper()
	code, out, talk := c.Tidal(t, append([]string{"roll", "--yes", "--settle=1s", "--max-refusals=1000"}, flags...)...)
	t.Logf("tidal roll %s: exit %d\n%s%s", strings.Join(flags, " "), code, out, talk)
	return code, string(out) + string(talk)
}

// CheckBusyRollCompares requires that a roll under load is done, and that it prints each of some texts.
func (c *Cluster) CheckBusyRollCompares(t *testing.T, texts ...string) {
	t.Helper()
	c.checkBusyRoll(t, nil, texts)
}

// CheckBusyUpgradeCompares is like CheckBusyRollCompares, but each server starts another program.
func (c *Cluster) CheckBusyUpgradeCompares(t *testing.T, program string, texts ...string) {
	t.Helper()
	for _, s := range c.All {
		s.Argv = append([]string{program}, s.Argv[1:]...)
	}
	c.CheckBusyUpgradeToInstalled(t, program, texts...)
}

// CheckBusyUpgradeToInstalled is like CheckBusyUpgradeCompares, for servers that find the new program by themselves.
func (c *Cluster) CheckBusyUpgradeToInstalled(t *testing.T, program string, texts ...string) {
	t.Helper()
	banner, err := exec.CommandContext(t.Context(), program, "--version").Output()
	if err != nil {
		t.Fatal(err)
	}

	version := regexp.MustCompile(`\d+(\.\d+)+`).FindString(string(banner))
	c.checkBusyRoll(t, []string{"--upgrade-to", version}, append(texts, "as expected"))
}

func (c *Cluster) checkBusyRoll(t *testing.T, flags, texts []string) {
	t.Helper()
	c.UnderLoad(t, func() {
		code, output := c.rollAndTell(t, flags...)
		if code != 0 {
			t.Fatal("the roll of a healthy cluster is not done")
		}

		var said []string
		for line := range strings.Lines(output) {
			if strings.Contains(line, "it was compared") || strings.Contains(line, "as expected") {
				said = append(said, line)
			}
		}
		for _, text := range append(texts, "logins of the applications", "ports of its process") {
			if !strings.Contains(strings.Join(said, ""), text) {
				t.Errorf("the comparison does not name %q", text)
			}
		}
	})
}

// CheckRollPausesAtFirstNode requires that a roll restarts one node, and names each of some texts in its pause.
func (c *Cluster) CheckRollPausesAtFirstNode(t *testing.T, texts ...string) {
	t.Helper()
	c.AwaitPlan(t)
	before := c.Starts()
	code, output := c.rollAndTell(t, "--stall=30s")

	restarts := 0
	for i, starts := range c.Starts() {
		restarts += starts - before[i]
	}
	_, pause, _ := strings.Cut(output, "is back, but")
	lacksText := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(pause, text) })
	if code != foreign.ExitOfPausedRoll || restarts != 1 || lacksText {
		t.Fatalf("the roll exits with %d after %d restarts, and should pause with %q", code, restarts, texts)
	}
}

// CheckNewRollNeedsChange aborts a roll that has paused for a setting. Only a roll that names it may then go on.
func (c *Cluster) CheckNewRollNeedsChange(t *testing.T, setting string) {
	t.Helper()
	c.Tidal(t, "roll", "abort", "--yes")

	const exitRefused = 7
	if code, _ := c.rollAndTell(t); code != exitRefused {
		t.Fatalf("a roll that does not name %s exits with %d", setting, code)
	}
	if code, _ := c.rollAndTell(t, "--change", setting); code != 0 {
		t.Fatalf("a roll that names %s exits with %d", setting, code)
	}
}

// AddAtNextStart appends arguments that no file shows.
func (c *Machines) AddAtNextStart(arguments ...string) {
	for _, s := range c.All {
		s.Argv = slices.Concat(s.Argv, arguments)
	}
}
