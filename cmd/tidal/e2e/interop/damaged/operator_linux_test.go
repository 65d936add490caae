package damaged_test

// This file runs tidal as the operator of a damaged cluster does.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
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
)

// operatorCommandLimit ends a command of tidal that hangs.
const operatorCommandLimit = 4 * time.Minute

// These are the values of --stall.
const (
	// shortStall saves time in a roll that may pause, because its node may never come back.
	shortStall = 15 * time.Second

	// longStall is for a roll that must succeed. On a busy machine, a healthy Patroni can take over 20 seconds to start.
	longStall = time.Minute
)

// operatorSetup is an operator's description of a cluster.
type operatorSetup struct {
	dir         string
	profile     string
	listedNodes []*foreign.Service // These are the nodes of the recipe.
	initFlags   []string           // These are further flags of `tidal roll init`.
	passwords   []string           // Each is an environment variable, as NAME=VALUE.
	supervisor  *nodeSupervisor

	// lacksMembers is set if the recipe of the healthy cluster leaves members out, so that a roll must name its nodes.
	lacksMembers bool

	// needsEveryNode is set if commits wait for the only standby. Then tidal may refuse even the healthy cluster.
	needsEveryNode bool

	// probesIdleStops demands a write during each stop even of an idle cluster. It is for a system in which a lost quorum
	// returns with the node, and leaves no trace.
	probesIdleStops bool

	// delayedNode does not reconnect after its restart even when it is healthy. It is usually nil.
	delayedNode *foreign.Service

	// mendServersOwnFault is called if the cluster does not become healthy by itself. It is for a known fault of the other
	// system that no order of stops avoids, and is usually nil.
	mendServersOwnFault func(t *testing.T)

	// thawLosesWrites is set if a leader that was frozen may acknowledge writes that its successor never gets.
	thawLosesWrites bool

	mistakes operatorMistakes
}

// operatorMistakes are the damages that lie on the operator's machine.
type operatorMistakes struct {
	lacksPasswords    bool
	nodeWithWrongPort *foreign.Service

	// forcingFlags are given to a roll of a dangerous node, whatever status says. Without them there is no such roll.
	forcingFlags []string

	// editRecipe makes a mistake for which `tidal roll init` has no flag. It is usually nil.
	editRecipe func(recipe string) string
}

// recipeOperator runs the tidal under test. Only its recipes and its rolls may come from another binary.
type recipeOperator struct {
	setup        *operatorSetup
	recipeBinary string
	rollBinary   string
}

// operatorResult is the outcome of one command.
type operatorResult struct {
	exitCode       int
	stdout, stderr string
}

func (r operatorResult) String() string {
	return fmt.Sprintf("exit %d\n%s%s", r.exitCode, r.stdout, r.stderr)
}

func (o *recipeOperator) recipePath() string { return filepath.Join(o.setup.dir, "config.toml") }

func (o *recipeOperator) knownPasswords() []string {
	if o.setup.mistakes.lacksPasswords {
		return nil
	}

	return o.setup.passwords
}

func (o *recipeOperator) run(t *testing.T, binary string, args ...string) operatorResult {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), operatorCommandLimit)
	defer cancel()

	// The recipe of a release needs etcdctl, which is installed beside that release.
	searchPath := filepath.Dir(o.recipeBinary) + ":" + os.Getenv("PATH")
	ownVariables := []string{"TIDAL_CONFIG=" + o.recipePath(), "HOME=" + o.setup.dir, "PATH=" + searchPath}

	var stdout, stderr bytes.Buffer
	command := exec.CommandContext(ctx, binary, args...)
	command.Env = slices.Concat(harness.Environment(), ownVariables, o.knownPasswords())
	command.Stdout = &stdout
	command.Stderr = &stderr
	command.SysProcAttr = harness.DieWithParent()

	err := command.Run()
	if command.ProcessState == nil || ctx.Err() != nil {
		t.Fatalf("tidal %q: %v\n%s%s", args, err, &stdout, &stderr)
	}

	return operatorResult{exitCode: command.ProcessState.ExitCode(), stdout: stdout.String(), stderr: stderr.String()}
}

// writeRecipe saves the output of `tidal roll init`, with the operator's current mistakes.
func (o *recipeOperator) writeRecipe(t *testing.T) {
	t.Helper()

	args := []string{"roll", "init", "--profile", o.setup.profile, "--command", o.setup.supervisor.restartCommand}
	args = append(args, o.setup.initFlags...)

	for _, node := range o.setup.listedNodes {
		address := node.Host
		if node == o.setup.mistakes.nodeWithWrongPort {
			unusedPort := foreign.ReservePorts(t, 1)[0]
			address = net.JoinHostPort(node.Host, unusedPort)
		}

		args = append(args, "--node", node.ID+"="+address)
	}

	for _, variable := range o.knownPasswords() {
		name, _, _ := strings.Cut(variable, "=")
		args = append(args, "--secret", name)
	}

	result := o.run(t, o.recipeBinary, args...)
	if result.exitCode != 0 {
		t.Fatalf("tidal %q: %s", args, result)
	}

	recipe := result.stdout
	if edit := o.setup.mistakes.editRecipe; edit != nil {
		recipe = edit(recipe)
	}

	foreign.WriteFile(t, o.recipePath(), recipe, 0o600)
}

// nodesThatMayStop asks `tidal status`. It also returns the answers about all nodes as text.
func (o *recipeOperator) nodesThatMayStop(t *testing.T) (permitted []*foreign.Service, answers string) {
	t.Helper()

	var status struct {
		Nodes []struct {
			Node       string          `json:"node"`
			State      string          `json:"state"`
			Role       string          `json:"role"`
			MayStop    json.RawMessage `json:"may_stop"`
			WhyNotStop string          `json:"why_not_stop"`
		} `json:"nodes"`
	}

	result := o.run(t, rig.Binary(t), "status", "-o", "json")
	err := json.Unmarshal([]byte(result.stdout), &status)
	if err != nil || len(status.Nodes) != len(o.setup.listedNodes) {
		t.Fatalf("tidal status does not list the nodes: %v; %s", err, result)
	}

	var lines []string
	for _, answer := range status.Nodes {
		line := fmt.Sprintf("%s (%s %s) may stop: %s %s", answer.Node, answer.State, answer.Role, answer.MayStop, answer.WhyNotStop)
		lines = append(lines, line)

		if string(answer.MayStop) == "true" {
			index := slices.IndexFunc(o.setup.listedNodes, func(node *foreign.Service) bool { return node.ID == answer.Node })
			permitted = append(permitted, o.setup.listedNodes[index])
		}
	}

	return permitted, strings.Join(lines, "\n")
}

// roll rolls some nodes, and returns the exit code. It aborts a roll that has not ended, so that the next one can begin.
func (o *recipeOperator) roll(t *testing.T, nodes []*foreign.Service, stall time.Duration, flags ...string) int {
	t.Helper()

	args := []string{"roll", "--yes", "--settle", "1s", "--stall", stall.String()}
	args = append(args, flags...)
	if len(nodes) < len(o.setup.listedNodes) || o.setup.lacksMembers {
		for _, node := range nodes {
			args = append(args, "--only", node.ID)
		}
	}

	result := o.run(t, o.rollBinary, args...)
	t.Logf("tidal %s: %s", strings.Join(args, " "), result)

	switch result.exitCode {
	case foreign.ExitOfDoneRoll, foreign.ExitOfRefusedRoll:
	case foreign.ExitOfPausedRoll, foreign.ExitOfFailedRoll:
		aborted := o.run(t, o.rollBinary, "roll", "abort")
		t.Logf("tidal roll abort: %s", aborted)
	default:
		t.Fatalf("the roll has neither ended, refused nor paused: it exits with %d", result.exitCode)
	}

	return result.exitCode
}
