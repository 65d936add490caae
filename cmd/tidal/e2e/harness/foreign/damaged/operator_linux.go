package damaged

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
	// ShortStall saves time in a roll that may pause, because its node may never come back.
	ShortStall = 15 * time.Second

	// LongStall is for a roll that must succeed. On a busy machine, a healthy Patroni can take over 20 seconds to start.
	LongStall = time.Minute
)

// OperatorSetup is an operator's description of a cluster.
type OperatorSetup struct {
	Dir         string
	Profile     string
	ListedNodes []*foreign.Service // These are the nodes of the recipe.
	InitFlags   []string           // These are further flags of `tidal context add`.
	Passwords   []string           // Each is an environment variable, as NAME=VALUE.
	Supervisor  *Supervisor

	// LacksMembers is set if the recipe of the healthy cluster leaves members out, so that a roll must name its nodes.
	LacksMembers bool

	// NeedsEveryNode is set if commits wait for the only standby. Then tidal may refuse even the healthy cluster.
	NeedsEveryNode bool

	// ProbesIdleStops demands a write during each stop even of an idle cluster. It is for a system in which a lost quorum
	// returns with the node, and leaves no trace.
	ProbesIdleStops bool

	// DelayedNode does not reconnect after its restart even when it is healthy. It is usually nil.
	DelayedNode *foreign.Service

	// MendServersOwnFault is called if the cluster does not become healthy by itself. It is for a known fault of the other
	// system that no order of stops avoids, and is usually nil.
	MendServersOwnFault func(t *testing.T)

	// ThawLosesWrites is set if a leader that was frozen may acknowledge writes that its successor never gets.
	ThawLosesWrites bool

	Mistakes OperatorMistakes
}

// OperatorMistakes are the damages that lie on the operator's machine.
type OperatorMistakes struct {
	LacksPasswords    bool
	NodeWithWrongPort *foreign.Service

	// ForcingFlags are given to a roll of a dangerous node, whatever status says. Without them there is no such roll.
	ForcingFlags []string

	// EditRecipe makes a mistake for which `tidal context add` has no flag. It is usually nil.
	EditRecipe func(recipe string) string
}

// Operator runs the tidal under test. Only its recipes and its rolls may come from another binary.
type Operator struct {
	Setup        *OperatorSetup
	RecipeBinary string
	RollBinary   string

	// hasAbortedRoll is set from the abort of a roll until its losses are accepted.
	hasAbortedRoll bool
}

// OperatorResult is the outcome of one command.
type OperatorResult struct {
	ExitCode       int
	Stdout, Stderr string
}

// String returns the exit code and all output.
func (r OperatorResult) String() string {
	return fmt.Sprintf("exit %d\n%s%s", r.ExitCode, r.Stdout, r.Stderr)
}

// RecipePath returns the path of the operator's file.
func (o *Operator) RecipePath() string { return filepath.Join(o.Setup.Dir, "config.toml") }

func (o *Operator) knownPasswords() []string {
	if o.Setup.Mistakes.LacksPasswords {
		return nil
	}

	return o.Setup.Passwords
}

// Run runs a command with the operator's file and passwords. It fails the test if the command hangs.
func (o *Operator) Run(t *testing.T, binary string, args ...string) OperatorResult {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), operatorCommandLimit)
	defer cancel()

	// The recipe of a release needs etcdctl, which is installed beside that release.
	searchPath := filepath.Dir(o.RecipeBinary) + ":" + os.Getenv("PATH")
	ownVariables := []string{"TIDAL_CONFIG=" + o.RecipePath(), "HOME=" + o.Setup.Dir, "PATH=" + searchPath}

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

	return OperatorResult{ExitCode: command.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}

// WriteRecipe writes the operator's file anew, with the operator's current mistakes.
func (o *Operator) WriteRecipe(t *testing.T) {
	t.Helper()

	args := []string{"--command", o.Setup.Supervisor.restartCommand}
	args = append(args, o.Setup.InitFlags...)

	for _, node := range o.Setup.ListedNodes {
		address := node.Host
		if node == o.Setup.Mistakes.NodeWithWrongPort {
			unusedPort := foreign.ReservePorts(t, 1)[0]
			address = net.JoinHostPort(node.Host, unusedPort)
		}

		args = append(args, "--node", node.ID+"="+address)
	}

	for _, variable := range o.knownPasswords() {
		name, _, _ := strings.Cut(variable, "=")
		args = append(args, "--secret", name)
	}

	recipe := rig.Recipe(t, o.RecipeBinary, o.Setup.Profile, args...)
	if edit := o.Setup.Mistakes.EditRecipe; edit != nil {
		recipe = edit(recipe)
	}

	foreign.WriteFile(t, o.RecipePath(), recipe, 0o600)
}

// NodesThatMayStop asks `tidal status`. It also returns the answers about all nodes as text.
func (o *Operator) NodesThatMayStop(t *testing.T) (permitted []*foreign.Service, answers string) {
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

	result := o.Run(t, rig.Binary(t), "status", "-o", "json")
	err := json.Unmarshal([]byte(result.Stdout), &status)
	if err != nil || len(status.Nodes) != len(o.Setup.ListedNodes) {
		t.Fatalf("tidal status does not list the nodes: %v; %s", err, result)
	}

	var lines []string
	for _, answer := range status.Nodes {
		line := fmt.Sprintf("%s (%s %s) may stop: %s %s", answer.Node, answer.State, answer.Role, answer.MayStop, answer.WhyNotStop)
		lines = append(lines, line)

		if string(answer.MayStop) == "true" {
			index := slices.IndexFunc(o.Setup.ListedNodes, func(node *foreign.Service) bool { return node.ID == answer.Node })
			permitted = append(permitted, o.Setup.ListedNodes[index])
		}
	}

	return permitted, strings.Join(lines, "\n")
}

// Roll rolls some nodes, and returns the exit code. It aborts a roll that has not ended, so that the next one can begin.
func (o *Operator) Roll(t *testing.T, nodes []*foreign.Service, stall time.Duration, flags ...string) int {
	t.Helper()

	args := []string{"roll", "--yes", "--settle", "1s", "--stall", stall.String()}
	args = append(args, flags...)
	if len(nodes) < len(o.Setup.ListedNodes) || o.Setup.LacksMembers {
		for _, node := range nodes {
			args = append(args, "--only", node.ID)
		}
	}

	result := o.Run(t, o.RollBinary, args...)
	t.Logf("tidal %s: %s", strings.Join(args, " "), result)

	switch result.ExitCode {
	case foreign.ExitOfDoneRoll, foreign.ExitOfRefusedRoll:
	case foreign.ExitOfPausedRoll, foreign.ExitOfFailedRoll:
		aborted := o.Run(t, o.RollBinary, "roll", "abort")
		t.Logf("tidal roll abort: %s", aborted)
		o.hasAbortedRoll = true
	default:
		t.Fatalf("the roll has neither ended, refused nor paused: it exits with %d", result.ExitCode)
	}

	return result.ExitCode
}

// acceptLossesOfAbortedRolls is the last step of a repair. tidal lets no other node stop while one lacks what it had before
// its restart, and a repair does not bring that back: it removes an unsaved user from all nodes, for example.
func (o *Operator) acceptLossesOfAbortedRolls(t *testing.T) {
	t.Helper()

	if !o.hasAbortedRoll {
		return
	}
	o.hasAbortedRoll = false

	result := o.Run(t, rig.Binary(t), "roll", "abort", "--accept-loss")
	t.Logf("tidal roll abort --accept-loss: %s", result)

	if result.ExitCode != 0 && !strings.Contains(result.Stderr, "no loss to accept") {
		t.Fatal("the losses were not accepted")
	}
}

// These flags give the operator's consent to a stop that does harm.
const (
	AllowUnavailable = "--allow-unavailable"
	AllowDataLoss    = "--allow-data-loss"
)
