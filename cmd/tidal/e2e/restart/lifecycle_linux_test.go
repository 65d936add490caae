package restart_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/rules/finding"
)

// This test draws upgrades, rollbacks, aborts, crashes, added nodes, mixed builds and replaced
// binaries. It has two rules:
//
//   - If the status is green or finalize has passed, every node starts again after a kill of all.
//   - A command that a hint prints is not refused.
func TestDrawnUpgradesKeepEveryNodeStartableAndEveryHintUsable(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	for seed := range tier.Seeds(t, 1, 2, 20) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			life := newLifecycle(t, seed)
			for _, step := range life.drawSteps() {
				output := step()
				life.followAHint(output + life.checkStatus())
			}
		})
	}
}

// lifecycle is a cluster of three nodes that an operator upgrades to release B, and one node to add.
type lifecycle struct {
	*rig.Cluster

	t      *testing.T
	random *rand.Rand
	// mayNotStart holds the nodes whose binary the test has replaced since their last start.
	mayNotStart map[*rig.Node]bool
	finalized   bool
}

func newLifecycle(t *testing.T, seed uint64) *lifecycle {
	t.Helper()
	life := &lifecycle{
		Cluster:     rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true}),
		t:           t,
		random:      rand.New(rand.NewPCG(seed, 0)),
		mayNotStart: map[*rig.Node]bool{},
	}
	rig.MarkedBinary(t, life.fileOf(versionA), versionA, levelsA)
	rig.MarkedBinary(t, life.fileOf(versionB), versionB, levelsB)
	for _, n := range life.Nodes {
		n.Program = filepath.Join(life.Dir, n.ID+"-bin", "tidal")
		rig.MarkedBinary(t, n.Program, drawOne(life.random, versionA, versionA, versionHotfix), levelsA)
	}

	life.StartAll(t)
	life.CreateTables(t, 1)
	return life
}

func drawOne[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (life *lifecycle) fileOf(version string) string { return filepath.Join(life.Dir, version) }

// drawSteps shuffles the steps, so that each seed has every kind. A step returns what it has printed.
func (life *lifecycle) drawSteps() []func() string {
	command := func(line string) func() string {
		return func() string {
			_, output := life.run(line)
			return output
		}
	}
	steps := []func() string{
		life.upgrade, life.upgrade, life.upgrade, life.replace, life.replace, life.crash, life.addNode,
		command("roll rollback"), command("roll abort"), command("cluster finalize"),
	}
	life.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })

	// Few shuffled runs come as far as a complete upgrade, which finalize needs.
	finishAndReplace := func() string {
		life.run("roll abort")
		life.run("roll --binary " + life.fileOf(versionB))
		life.replace()
		return command("cluster finalize")()
	}
	return append(steps, finishAndReplace)
}

func (life *lifecycle) upgrade() string {
	failure := "--hook-after " + failingHook(life.t, 1+life.random.IntN(3))
	canary := "--only " + drawOne(life.random, life.RunningNodes()...).ID
	flags := drawOne(life.random, "", canary, "--pause-after 1", failure, failure+" --rollback-on-failure")

	_, output := life.run("roll --binary " + life.fileOf(versionB) + " " + flags)
	return output
}

func (life *lifecycle) replace() string {
	n := drawOne(life.random, life.RunningNodes()...)
	replacement := drawOne(life.random, versionA, versionA, versionB, "half a file", "no permission", "nothing")
	life.t.Logf("%s gets %s at its path", n.ID, replacement)
	life.mayNotStart[n] = true

	var err error
	switch replacement {
	case versionA:
		replaceBinary(life.t, n, versionA, levelsA)
	case versionB:
		replaceBinary(life.t, n, versionB, levelsB)
	case "half a file":
		cut := n.Program + ".cut"
		rig.MarkedBinary(life.t, cut, versionB, levelsB)
		err = errors.Join(os.Truncate(cut, 1<<20), os.Rename(cut, n.Program))
	case "no permission":
		replaceBinary(life.t, n, versionB, levelsB)
		err = os.Chmod(n.Program, 0o644)
	default:
		err = os.RemoveAll(n.Program)
	}
	if err != nil {
		life.t.Fatal(err)
	}
	return ""
}

func (life *lifecycle) crash() string {
	intact := slices.DeleteFunc(life.RunningNodes(), func(n *rig.Node) bool { return life.mayNotStart[n] })
	life.killAndStart(drawOne(life.random, intact...))
	return ""
}

func (life *lifecycle) addNode() string {
	joiner := life.Nodes[3]
	if life.finalized || life.random.IntN(3) > 0 {
		replaceBinary(life.t, joiner, versionB, levelsB)
	}
	life.t.Logf("%s joins", joiner.ID)
	life.JoinEmpty(life.t, joiner)
	return ""
}

// killAndStart kills nodes together, and requires that they start again from their paths.
func (life *lifecycle) killAndStart(nodes ...*rig.Node) {
	members := life.RunningNodes()
	for _, n := range nodes {
		life.t.Logf("%s is killed", n.ID)
		n.Kill()
	}
	for _, n := range nodes {
		n.Start(life.t, "")
		delete(life.mayNotStart, n)
	}

	for i, n := range members {
		rig.Eventually(life.t, rig.ScalePatience, func() error {
			if !n.Running() {
				life.t.Fatalf("%s does not start again: %s\n%s", n.ID, n.Process.State(), n.Tail(2))
			}
			return life.Health(i)
		})
	}
}

// run runs a command as an operator who confirms everything, and applies the first rule to finalize.
func (life *lifecycle) run(line string) (code int, output string) {
	args := strings.Fields(line)
	switch {
	case strings.HasPrefix(line, "roll --"), line == "roll rollback":
		args = append(args, "--yes", "--settle", "0s")
	case line == "cluster finalize":
		args = append(args, "--yes")
	}
	code, output = life.Tidal(life.t, life.AsAdminAt(life.RunningNodes(), args...)...)
	life.t.Logf("tidal %s: exit code %d\n%s", line, code, output)

	if code == 0 && strings.Contains(output, "has feature level 2") {
		life.finalized = true
		life.killAndStart(life.RunningNodes()...)
	}
	return code, output
}

// checkStatus applies the first rule to the status, and returns the texts of its findings.
func (life *lifecycle) checkStatus() string {
	findings := life.settledFindings()
	// The test's own kills count as crashes, and an upgrade that waits for finalize is no fault.
	isWarning := func(f api.Finding) bool { return f.Kind != finding.Crashes && f.Kind != finding.Finalize }
	if !slices.ContainsFunc(findings, isWarning) {
		life.killAndStart(life.RunningNodes()...)
		findings = life.settledFindings()
	}

	var texts strings.Builder
	for _, f := range findings {
		texts.WriteString(f.Text + "\n")
	}
	life.t.Logf("findings:\n%s", &texts)
	return texts.String()
}

// settledFindings returns the findings once the cluster has recovered from the last step.
func (life *lifecycle) settledFindings() []api.Finding {
	// The steps cause these faults on purpose, and waiting does not end them.
	lastingFaults := []string{finding.Crashes, finding.BinaryUnusable, finding.RollPaused}

	var status struct{ Findings []api.Finding }
	rig.Eventually(life.t, rig.ScalePatience, func() error {
		_, output := life.Tidal(life.t, life.AsAdminAt(life.RunningNodes(), "status", "-o", "json")...)
		status.Findings = nil
		if err := json.NewDecoder(strings.NewReader(output)).Decode(&status); err != nil {
			return err
		}
		for _, f := range status.Findings {
			if !f.Planned && !slices.Contains(lastingFaults, f.Kind) {
				return fmt.Errorf("the cluster has not recovered: %s", f.Text)
			}
		}
		return nil
	})
	return status.Findings
}

// followAHint applies the second rule. It tries a hinted rollback with a dry run, and mostly runs
// one of the hinted commands for real.
func (life *lifecycle) followAHint(output string) {
	commands := life.hintedCommands(output)
	if slices.Contains(commands, "roll rollback") {
		life.requireNotRefused("roll rollback --dry-run")
	}
	if len(commands) > 0 && life.random.IntN(3) > 0 {
		life.requireNotRefused(drawOne(life.random, commands...))
	}
}

func (life *lifecycle) requireNotRefused(line string) {
	const paused, leftNodeOut, rolledBack = 8, 10, 11
	if code, _ := life.run(line); !slices.Contains([]int{0, paused, leftNodeOut, rolledBack}, code) {
		life.t.Fatalf("the hinted command `tidal %s` was refused with exit code %d", line, code)
	}
}

// hintedCommands returns the commands in an output that change the cluster, with real files for
// the placeholders. Of "A; then B" it returns only A.
func (life *lifecycle) hintedCommands(output string) []string {
	oldFile := life.fileOf(versionA)
	if life.finalized {
		oldFile = life.fileOf(versionB)
	}
	files := strings.NewReplacer("OLD-FILE", oldFile, "FILE", life.fileOf(versionB))
	output = regexp.MustCompile("`; then .*").ReplaceAllString(output, "")

	var commands []string
	pattern := regexp.MustCompile(`tidal (cluster finalize|roll (resume|rollback|abort|(--only \w+ )?--binary [A-Z-]+))`)
	for _, match := range pattern.FindAllStringSubmatch(output, -1) {
		commands = append(commands, files.Replace(match[1]))
	}
	slices.Sort(commands)
	return slices.Compact(commands)
}
