package pooler_test

// This file runs tidal on the bastion, as an operator does.

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/shelltext"
)

// commandPatience is the time in which a command of tidal must end, also on a busy machine.
const commandPatience = 4 * time.Minute

// These are the exit codes of commands other than a roll.
const (
	exitOfSuccess        = 0
	exitOfDegradedStatus = 10
)

// operator has a recipe for the laboratory's cluster, and a journal of its own.
type operator struct {
	lab  *laboratory
	home string
}

// newOperator writes a recipe with further values, each as KEY=VALUE. Of two with the same key, the later counts.
func (l *laboratory) newOperator(t *testing.T, values ...string) *operator {
	t.Helper()
	created := &operator{lab: l, home: t.TempDir()}

	args := []string{"context", "add", "pg", "--profile", "patroni", "--ca", l.trustBundlePath(), "--set", "scheme=http"}
	for _, node := range l.nodes {
		args = append(args, "--node", node.name+"="+node.host)
	}
	for _, value := range values {
		args = append(args, "--set", value)
	}
	created.run(t, exitOfSuccess, args...)

	// These machines have no systemd. The recipe keeps its login, which --command would take from it.
	recipe := mustReadFile(t, created.recipePath())
	overwrite(t, created.recipePath(), strings.Replace(recipe, "sudo -n systemctl restart {unit}", "service-manager restart patroni", 1))

	return created
}

// valuesForRoute returns the values with which the canary takes a route.
func valuesForRoute(way route) []string {
	values := []string{"client_address=" + way.address, "client_database=" + applicationDatabase, "client_user=" + applicationUser}
	if way.trustBundle == "" {
		values = append(values, "client_sslmode=disable")
	}

	return values
}

// valuesForHold returns the values with which tidal holds some poolers. The canary takes the route of the first.
func valuesForHold(poolers ...*pooler) []string {
	var addresses []string
	for _, each := range poolers {
		addresses = append(addresses, strings.TrimSuffix(each.address(), fmt.Sprintf(":%d", defaultPoolerPort)))
	}

	return append(valuesForRoute(poolers[0].route()), "poolers="+strings.Join(addresses, ","))
}

func (o *operator) recipePath() string { return filepath.Join(o.home, "config.toml") }

// startedCommand is a command of the operator that may still run.
type startedCommand struct {
	words      []string
	process    *harness.Process
	outputPath string
}

// startProgram starts any program in the bastion's network.
func (o *operator) startProgram(t *testing.T, words ...string) *startedCommand {
	t.Helper()

	entering := slices.Concat(o.lab.room.network.Enter(o.lab.bastion.networkIndex), words)
	command := exec.Command(entering[0], entering[1:]...)
	command.Env = []string{
		"HOME=" + o.home,
		"PATH=" + o.lab.room.path("operator-programs") + ":" + os.Getenv("PATH"),
		"TIDAL_CONFIG=" + o.recipePath(),
		"PGPASSWORD=" + superuserPassword,
		"TIDAL_CLIENT_PASSWORD=" + applicationPassword,
	}

	outputPath := filepath.Join(t.TempDir(), "output")
	process, err := harness.Start(command, outputPath)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		process.Kill()
		if t.Failed() {
			t.Logf("%q:\n%s", words, harness.Tail(outputPath, 60))
		}
	})

	return &startedCommand{words: words, process: process, outputPath: outputPath}
}

// start starts tidal.
func (o *operator) start(t *testing.T, args ...string) *startedCommand {
	t.Helper()

	return o.startProgram(t, slices.Concat([]string{rig.Binary(t)}, args)...)
}

// run runs tidal, requires an exit code, and returns stdout and stderr together.
func (o *operator) run(t *testing.T, exitCode int, args ...string) string {
	t.Helper()

	return o.start(t, args...).awaitExit(t, exitCode)
}

// startRoll waits until the plan accepts the cluster, and then starts a roll with further flags.
func (o *operator) startRoll(t *testing.T, flags ...string) *startedCommand {
	t.Helper()
	o.lab.awaitHealthyCluster(t)

	return o.start(t, slices.Concat([]string{"roll", "--yes", "--settle", "1s"}, flags)...)
}

// awaitExit requires one of some exit codes, and returns stdout and stderr together.
func (c *startedCommand) awaitExit(t *testing.T, exitCodes ...int) string {
	t.Helper()

	select {
	case <-c.process.Exited():
	case <-time.After(commandPatience):
		t.Fatalf("%q still runs after %v", c.words, commandPatience)
	}

	if !slices.Contains(exitCodes, c.exitCode()) {
		t.Fatalf("%q has the exit code %d, want one of %v", c.words, c.exitCode(), exitCodes)
	}

	return mustReadFile(t, c.outputPath)
}

// awaitOutput waits until the command has printed a text, and returns all that it has printed.
func (c *startedCommand) awaitOutput(t *testing.T, text string) string {
	t.Helper()

	rig.Eventually(t, rig.Patience, func() error {
		if !strings.Contains(mustReadFile(t, c.outputPath), text) {
			return fmt.Errorf("%q has not printed %q", c.words, text)
		}

		return nil
	})

	return mustReadFile(t, c.outputPath)
}

func (c *startedCommand) exitCode() int { return c.process.State().ExitCode() }

func requireMentions(t *testing.T, output string, parts ...string) {
	t.Helper()

	for _, part := range parts {
		if !strings.Contains(output, part) {
			t.Errorf("the output lacks %q:\n%s", part, output)
		}
	}
}

// reportedRoute is the entry for the applications' route in the report of a roll.
type reportedRoute struct {
	Address string `json:"address"`
	During  struct {
		Attempts     int     `json:"attempts"`
		Failed       int     `json:"failed"`
		LongestGapMS float64 `json:"longest_gap_ms"`
	} `json:"during"`
}

// parseReportedRoute reads the output of a roll with `-o json`.
func parseReportedRoute(t *testing.T, output string) reportedRoute {
	t.Helper()

	for line := range strings.Lines(output) {
		var event struct {
			Route *reportedRoute `json:"route"`
		}

		// The lines of stderr are no JSON.
		err := json.Unmarshal([]byte(line), &event)
		if err == nil && event.Route != nil {
			return *event.Route
		}
	}

	t.Fatalf("the report has no route:\n%s", output)
	return reportedRoute{}
}

// hookGate stops a roll in a hook, until the test opens it.
type hookGate struct {
	closedPath  string
	reachedPath string
}

func newHookGate(t *testing.T) hookGate {
	t.Helper()

	folder := t.TempDir()
	gate := hookGate{closedPath: filepath.Join(folder, "closed"), reachedPath: filepath.Join(folder, "reached")}
	foreign.WriteFile(t, gate.closedPath, "", 0o600)

	return gate
}

// hook returns the command for the hook. It also ends when the test's folder is removed.
func (g hookGate) hook() string {
	return fmt.Sprintf("touch %s; while [ -e %s ]; do sleep 0.05; done", shelltext.Join([]string{g.reachedPath}), shelltext.Join([]string{g.closedPath}))
}

func (g hookGate) awaitRoll(t *testing.T) {
	t.Helper()

	rig.Eventually(t, rig.Patience, func() error {
		_, err := os.Stat(g.reachedPath)
		return err
	})
}

func (g hookGate) open(t *testing.T) {
	t.Helper()

	if err := os.Remove(g.closedPath); err != nil {
		t.Fatal(err)
	}
}
