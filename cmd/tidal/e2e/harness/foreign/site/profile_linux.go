package site

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/shelltext"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// CheckProfile rolls a cluster under load, from the printed file and from the files of earlier releases. It then takes a
// node away, and demands that no roll begins.
func CheckProfile(t *testing.T, profile string, c *Cluster) {
	t.Helper()
	c.PrintFile(t, rig.Foreign(t, "tidal-0.5.0"), profile)
	c.convertRecipe(t, profile)
	c.withLeaderAt(t, 0)
	drainsBefore := c.countDrains(t)
	c.checkPlanOfRelease(t)
	c.checkOneMoreDrain(t, drainsBefore)

	c.PrintFile(t, rig.Binary(t), profile)
	var byRoll ClientCost
	if tier.Is(t, tier.Soak) {
		byRoll = c.compareWithPlainLoop(t, profile)
	} else {
		c.withLeaderAt(t, 0)
		byRoll = c.rollUnderLoad(t)
	}
	if profile == "valkey" && byRoll.Failed > 0 {
		t.Errorf("the roll failed %d requests", byRoll.Failed)
	}

	c.checkRefusals(t)
	journal, err := os.ReadFile(filepath.Join(c.Dir, "rolls", profile+".json"))
	for _, secret := range c.Secrets {
		if name, value, _ := strings.Cut(secret, "="); err != nil || bytes.Contains(journal, []byte(value)) {
			t.Errorf("the journal has the value of %s, or is missing: %v", name, err)
		}
	}
}

// rollUnderLoad runs a roll beside the clients, which must drain each node once.
func (c *Cluster) rollUnderLoad(t *testing.T) ClientCost {
	t.Helper()
	drainsBefore := c.countDrains(t)
	cost := c.UnderLoad(t, func() { c.Roll(t, "--settle", "2s") })
	c.checkOneMoreDrain(t, drainsBefore)

	t.Logf("roll: %s", cost)
	return cost
}

// compareWithPlainLoop compares the failed requests of rolls with those of a plain loop, and returns the cost of the rolls.
// The loop's cost depends on when it meets the leader, so each round has it at another place.
func (c *Cluster) compareWithPlainLoop(t *testing.T, profile string) ClientCost {
	t.Helper()
	const rounds = 3

	var loop, rolled []ClientCost
	for round := range rounds {
		order := c.withLeaderAt(t, round*len(c.All)/rounds)
		loop = append(loop, c.UnderLoad(t, func() { c.Loop(t, order) }))
		t.Logf("round %d: loop: %s", round+1, loop[round])
		if profile == "patroni" {
			cloneReplicasAgain(t, c)
		}

		c.AwaitPlan(t)
		rolled = append(rolled, c.rollUnderLoad(t))
	}

	byLoop, byRoll := totalCost(loop), totalCost(rolled)
	t.Logf("%s: failed requests: %d of %d in a plain loop, %d of %d in tidal roll; longest pause: %s and %s",
		profile, byLoop.Failed, byLoop.sent, byRoll.Failed, byRoll.sent, byLoop.pause, byRoll.pause)

	isWorse := byRoll.Failed > byLoop.Failed && c.DrainMark == ""
	if isWorse || (profile == "valkey" && byLoop.Failed == 0) {
		t.Errorf("the roll failed %d requests, and the loop %d", byRoll.Failed, byLoop.Failed)
	}
	return byRoll
}

// withLeaderAt returns the nodes in their cyclic order, with a leader at an index.
func (c *Cluster) withLeaderAt(t *testing.T, index int) []*foreign.Service {
	t.Helper()
	p := c.AwaitPlan(t)
	last := p.Nodes[len(p.Nodes)-1]
	if last.Role != clusterview.RoleLeader || p.Nodes[0].Role != clusterview.RoleFollower || last.Version == "" {
		t.Fatalf("the plan has %+v", p.Nodes)
	}
	from := (slices.IndexFunc(c.All, func(s *foreign.Service) bool { return s.ID == last.Node }) - index + len(c.All)) % len(c.All)
	return slices.Concat(c.All[from:], c.All[:from])
}

// convertRecipe requires that a roll refuses a recipe with copied rules, and runs the command that the refusal prints.
func (c *Cluster) convertRecipe(t *testing.T, profile string) {
	t.Helper()
	command := "context add " + profile + " --profile " + profile + " --force"
	if code, _, messages := c.Tidal(t, "roll", "--yes"); code != 7 || !strings.Contains(string(messages), command) {
		t.Fatalf("roll: exit %d, want a refusal with the command that converts\n%s", code, messages)
	}
	c.AwaitSuccess(t, rig.Binary(t), strings.Fields(command)...)
}

// checkPlanOfRelease carries out a plan that the previous release has saved. That plan is refused unless the recipe's
// fingerprint is the same.
func (c *Cluster) checkPlanOfRelease(t *testing.T) {
	t.Helper()
	c.AwaitSuccess(t, rig.Binary(t), "status")
	plan := filepath.Join(c.Dir, "plan.json")
	c.AwaitSuccess(t, rig.Foreign(t, "tidal-0.8.0"), "roll", "--dry-run", "--settle", "2s", "--out", plan)
	c.Roll(t, "--plan", plan)
}

// countDrains returns how often each node has logged drainMark. It is empty for a system without one.
func (c *Cluster) countDrains(t *testing.T) map[string]int {
	t.Helper()
	drains := map[string]int{}
	if c.DrainMark == "" {
		return drains
	}
	for _, s := range c.All {
		text, err := os.ReadFile(s.Log)
		if err != nil {
			t.Fatal(err)
		}
		drains[s.ID] = bytes.Count(text, []byte(c.DrainMark))
	}
	return drains
}

// checkOneMoreDrain demands that a roll has drained each node once.
func (c *Cluster) checkOneMoreDrain(t *testing.T, before map[string]int) {
	t.Helper()
	for node, after := range c.countDrains(t) {
		if drains := after - before[node]; drains != 1 {
			t.Fatalf("node %s was drained %d times in one roll", node, drains)
		}
	}
}

// checkRefusals stops a follower: no roll may begin, and the probe safe must notice it by itself.
func (c *Cluster) checkRefusals(t *testing.T) {
	t.Helper()
	follower := c.AwaitPlan(t).Nodes[0].Node
	c.All[slices.IndexFunc(c.All, func(s *foreign.Service) bool { return s.ID == follower })].Stop()
	before := c.Starts()
	code, out, talk := c.Tidal(t, "roll", "--yes")
	if code != 7 || !slices.Equal(c.Starts(), before) {
		t.Errorf("with node %s down: exit %d, and %v starts after %v\n%s%s", follower, code, c.Starts(), before, out, talk)
	}
	t.Logf("with node %s down: exit %d\n%s%s", follower, code, out[max(0, bytes.LastIndex(out, []byte("\nNODE "))):], talk)
	if c.endanger != nil {
		rig.Eventually(t, time.Minute, c.endanger)
	}
	c.awaitUnsafe(t)
}

func (c *Cluster) awaitUnsafe(t *testing.T) {
	t.Helper()
	c.planWhen(t, func(p *plans.Plan) bool {
		at := slices.IndexFunc(p.Checks, func(c checks.Check) bool { return c.Name == "safe" && c.Level == checks.Block })
		if at >= 0 {
			t.Logf("safe: %s", p.Checks[at].Detail)
		}
		return at >= 0
	})
}

// CheckHealthy demands that the generated recipe shows a healthy cluster as such.
func (c *Cluster) CheckHealthy(t *testing.T, profile, row string) {
	t.Helper()
	c.PrintFile(t, rig.Binary(t), profile)
	status := c.AwaitSuccess(t, rig.Binary(t), "status")
	if rows := regexp.MustCompile(row).FindAll(status, -1); len(rows) != len(c.All) {
		t.Errorf("want %s for each node:\n%s", row, status)
	}
}

// CheckLossFailsRoll rolls the first node of the plan, and runs erase afterwards.
func (c *Cluster) CheckLossFailsRoll(t *testing.T, erase []string) {
	t.Helper()
	first := c.AwaitPlan(t).Nodes[0].Node

	code, out, talk := c.Tidal(t, "roll", "--yes", "--settle", "1s", "--only", first, "--hook-after", shelltext.Join(erase))
	if code != foreign.ExitOfPausedRoll || !bytes.Contains(talk, []byte("of the writes that it had acknowledged to the canary")) {
		t.Errorf("exit %d\n%s%s", code, out, talk)
	}
}

// CheckNoWarning demands that no command warns of a healthy cluster, because such a warning teaches people to ignore all
// warnings. The cluster has TLS, and is reached over ssh, with the recipe as tidal prints it.
func CheckNoWarning(t *testing.T, profile string, c *Cluster) {
	t.Helper()
	c.DescribeForDelivery(t, profile)
	c.AwaitPlan(t)

	// A busy machine fails attempts of the canary, so other tests count those.
	const rollCommand = "roll --yes --settle 1s --max-refusals 1000"
	commands := []string{"status", "check", "certs check", "certs renew", "certs renew --all", rollCommand, "status"}

	c.RequireNoWarning(t, profile, "idle", commands)
	c.UnderLoad(t, func() { c.RequireNoWarning(t, profile, "busy", commands) })
}

// RequireNoWarning runs each command once, because a false alarm may pass by the second attempt.
func (c *Cluster) RequireNoWarning(t *testing.T, profile, state string, commands []string) {
	t.Helper()
	for _, line := range commands {
		code, stdout, stderr := c.Tidal(t, append(strings.Fields(line), "--cluster", profile)...)
		output := string(stdout) + string(stderr)

		forbidsStop := line == "status" && strings.Count(output, " yes\n") != len(c.All)
		if code != 0 || forbidsStop || harness.FirstWarning(output) != "" {
			t.Errorf("%s: tidal %s exits with %d:\n%s", state, line, code, output)
		}
	}
}
