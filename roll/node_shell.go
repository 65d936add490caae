package roll

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/kit/clip"
	"tidal/roll/internal/machine"
)

// machineOf returns the machine that runs a node.
func machineOf(n Node) machine.Machine { return machine.New(nodeShell{node: n}) }

// nodeShell implements machine.Shell with the placeholders and the processes of an operator's commands.
type nodeShell struct {
	node        Node
	mayStopNode bool // It is Process.MayStopNode.
}

// Fill implements machine.Shell.
func (s nodeShell) Fill(command string) (string, error) { return expandCommand(command, s.node) }

// Run implements machine.Shell. The error in its result is a *CommandError.
func (s nodeShell) Run(ctx context.Context, line string, limit time.Duration) machine.Result {
	process := Process{Argv: []string{"/bin/sh", "-c", line}, Limit: limit, MayStopNode: s.mayStopNode}
	stdout, err := process.Run(ctx)

	result := machine.Result{Stdout: stdout, Err: err}
	if failed, hasFailed := errors.AsType[*CommandError](err); hasFailed {
		result.FailureOutput = failed.Output
		result.FailureSummary = clip.Fit(failed.Exit(), outputShown)
	}
	return result
}

// askMachines asks the machines of several nodes at once. It describes what they have found, as in "X on the machine of
// a, b; Y on the machine of c", and returns the first failure.
func askMachines(nodes []Node, ask func(Node) ([]string, error)) (description string, firstFailure error) {
	findings := make([][]string, len(nodes))
	failures := make([]error, len(nodes))
	var queries errgroup.Group
	queries.SetLimit(queryConcurrency)
	for i, n := range nodes {
		queries.Go(func() error {
			findings[i], failures[i] = ask(n)
			return nil
		})
	}
	_ = queries.Wait() // The functions return no errors.

	nodesByFinding := map[string][]string{}
	for i, n := range nodes {
		for _, found := range findings[i] {
			nodesByFinding[found] = append(nodesByFinding[found], n.ID)
		}
	}

	var parts []string
	for _, found := range slices.Sorted(maps.Keys(nodesByFinding)) {
		parts = append(parts, found+" on the machine of "+names(nodesByFinding[found]))
	}
	return strings.Join(parts, "; "), cmp.Or(failures...)
}
