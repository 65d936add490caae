package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
)

// This file lets a profile ask the machines of its nodes.

// machineOf returns the machine of a node. tidal logs in only where the roll itself would, and in the same way.
func (c *Cluster) machineOf(node string) system.Machine {
	m, err := c.Config.member(node)
	if err != nil {
		return machine.WithoutLogin()
	}
	shell := memberShell{cluster: c, member: m}
	restartMentions := func(placeholder string) bool {
		return slices.ContainsFunc(c.Config.restart.words, func(word string) bool { return strings.Contains(word, placeholder) })
	}

	c.mu.Lock()
	plansReboots := c.mu.plansReboots
	c.mu.Unlock()

	switch {
	case restartMentions("{ssh}") && restartMentions("{unit}"):
		return machine.OfRecipe(shell, "{ssh}", m.vars["unit"])
	case restartMentions("{ssh}"):
		return machine.OfRecipe(shell, "{ssh}", "")
	case plansReboots:
		return machine.OfRecipe(shell, machine.PresetLogin, m.vars["unit"])
	}
	return machine.WithoutLogin()
}

// memberShell implements machine.Shell with the values and the environment of a recipe.
type memberShell struct {
	cluster *Cluster
	member  *member
	// input and stdoutKept are those of each roll.Process.
	input      string
	stdoutKept int
}

// Fill implements machine.Shell.
func (s memberShell) Fill(command string) (string, error) {
	return fill(command, s.member.vars), checkText(command, s.member.vars)
}

// Run implements machine.Shell.
func (s memberShell) Run(ctx context.Context, line string, limit time.Duration) machine.Result {
	process := roll.Process{
		Argv:  []string{"/bin/sh", "-c", line},
		Limit: limit,
		Env:   slices.Concat(s.cluster.Env, []string{"TIDAL_NODE=" + s.member.id}),

		Input:      s.input,
		StdoutKept: s.stdoutKept,
		Secrets:    roll.Secrets(s.cluster.Config.secrets),
	}
	stdout, err := process.Run(ctx)

	result := machine.Result{Stdout: stdout, Err: err}
	if failed, hasFailed := errors.AsType[*roll.CommandError](result.Err); hasFailed {
		result.FailureOutput = failed.Output
		result.FailureSummary = failureText(failed)
	}
	return result
}

// uncheckedChecks returns a check for each question about the stops of a plan that the profile could not answer.
func (c *Cluster) uncheckedChecks(answers []stopAnswer) []roll.Check {
	var checks []roll.Check
	isListed := map[string]bool{}
	for _, answer := range answers {
		for _, unchecked := range answer.effects.Unchecked {
			if isListed[unchecked.Question] {
				continue
			}
			isListed[unchecked.Question] = true

			detail := fmt.Sprintf("not checked: %s: %v", unchecked.Question, c.profileError(unchecked.Why))
			checks = append(checks, roll.Check{Name: checkname.Unchecked, Level: roll.Unknown, Detail: detail})
		}
	}
	return checks
}
