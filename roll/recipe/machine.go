package recipe

import (
	"fmt"
	"slices"
	"strings"

	"tidal/roll/checks"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/remote"
)

// This file lets a profile ask the machines of its nodes.

// machineOf returns the machine of a node. tidal logs in only where the roll itself would, and in the same way.
func (c *Cluster) machineOf(node string) system.Machine { return c.loginOf(node) }

func (c *Cluster) loginOf(node string) machine.Machine {
	m, err := c.Config.member(node)
	if err != nil {
		return machine.WithoutLogin()
	}
	shell := c.shellOf(m)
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

// shellOf returns a shell with the values of a member, and the environment of the recipe.
func (c *Cluster) shellOf(m *member) machine.LocalShell {
	return machine.LocalShell{
		Placeholders: func(command string) (string, error) { return fill(command, m.vars), checkText(command, m.vars) },
		Process:      remote.Process{Env: slices.Concat(c.Env, []string{"TIDAL_NODE=" + m.id}), Secrets: remote.Secrets(c.Config.secrets)},
		Summarize:    func(failed *remote.CommandError) string { return failureText(failed) },
	}
}

// uncheckedChecks returns a check for each question about the stops of a plan that the profile could not answer.
func (c *Cluster) uncheckedChecks(answers []stopAnswer) []checks.Check {
	var results []checks.Check
	isListed := map[string]bool{}
	for _, answer := range answers {
		for _, unchecked := range answer.effects.Unchecked {
			if isListed[unchecked.Question] {
				continue
			}
			isListed[unchecked.Question] = true

			detail := fmt.Sprintf("not checked: %s: %v", unchecked.Question, c.profileError(unchecked.Why))
			results = append(results, checks.Check{Name: checks.Unchecked, Level: checks.Unknown, Detail: detail})
		}
	}
	return results
}
