package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
)

// CheckUnit checks that systemd would start the nodes again: their unit must exist, and it must be
// enabled if the preset reboots the machine. It returns no check for a command that uses no systemd.
func CheckUnit(ctx context.Context, d *roll.Exec, nodes []clusterview.Node) []checks.Check {
	if !d.UsesSystemd() {
		return nil
	}
	problems := make([]string, len(nodes))
	unanswered := make([]string, len(nodes))
	roll.AskEach(nodes, func(i int, n clusterview.Node) {
		var err error
		problems[i], err = unitProblem(ctx, d, n)
		if err != nil {
			unanswered[i] = n.ID
		}
	})
	isEmpty := func(text string) bool { return text == "" }
	problems = slices.DeleteFunc(problems, isEmpty)
	unanswered = slices.DeleteFunc(unanswered, isEmpty)

	check := checks.Check{Name: checks.Unit, Level: checks.OK, Detail: "systemd can start every node"}
	switch {
	case len(problems) > 0:
		check.Level = checks.Block
		check.Detail = "systemd would not start every node again: " + phrase.FirstNames(problems)
		check.Hint = "install tidal's units on that machine, and run `sudo systemctl enable tidal` there"
	case len(unanswered) > 0:
		// This is only a warning, because the ssh key may be restricted to the commands that
		// restart a node, and so may not permit this query. If ssh does not work at all, the
		// check "kill-time" blocks the roll.
		check.Level = checks.Warn
		check.Detail = "the state of the unit tidal cannot be read on " + phrase.FirstNames(unanswered)
	}
	return []checks.Check{check}
}

// unitProblem returns the reason why systemd would not start a node again, or "" if there is none.
func unitProblem(ctx context.Context, d *roll.Exec, n clusterview.Node) (string, error) {
	loadState, err := roll.MachineOf(n).UnitLoadState(ctx)
	if err != nil {
		return "", err
	}
	if loadState.PreventsStart {
		return fmt.Sprintf("the unit tidal of node %s is %s", n.ID, loadState.Word), nil
	}
	if !d.Reboots() {
		return "", nil
	}

	bootState, err := roll.MachineOf(n).UnitBootState(ctx)
	if err != nil {
		return "", err
	}
	if bootState.PreventsStart {
		return fmt.Sprintf("the unit tidal of node %s is %s, so it does not start at boot", n.ID, bootState.Word), nil
	}
	return "", nil
}

// CheckKillTime checks that the nodes' supervisor allows enough time for a graceful stop.
func CheckKillTime(ctx context.Context, d *roll.Exec, nodes []clusterview.Node) checks.Check {
	if !d.UsesSystemd() {
		return checks.Check{
			Name:   checks.KillTime,
			Level:  checks.Warn,
			Detail: fmt.Sprintf("the command's stop timeout is not known: a node needs up to %s", api.StopMost),
		}
	}
	return checkKillTime(ctx, nodes, roll.MachineOf)
}

// checkKillTime asks the machine of each node how long systemd lets the node take to stop.
// The check blocks if that time is shorter than api.StopMost, or cannot be read.
func checkKillTime(ctx context.Context, nodes []clusterview.Node, reach func(clusterview.Node) machine.Machine) checks.Check {
	c := checks.Check{
		Name:   checks.KillTime,
		Level:  checks.OK,
		Detail: fmt.Sprintf("every node is given at least %s to stop", api.StopMost),
	}

	var mu sync.Mutex
	var short, unknown []string
	roll.AskEach(nodes, func(_ int, n clusterview.Node) {
		given, err := reach(n).UnitStopTimeout(ctx)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil:
			unknown = append(unknown, fmt.Sprintf("%s (%v)", n.ID, err))
		case given < api.StopMost:
			short = append(short, fmt.Sprintf("%s after %s", n.ID, given))
		}
	})

	// The answers arrive in any order, and the text should not depend on that.
	slices.Sort(short)
	slices.Sort(unknown)
	switch {
	case len(short) > 0:
		c.Level = checks.Block
		c.Detail = fmt.Sprintf("a node needs up to %s to stop, and systemd would kill %s", api.StopMost, phrase.FirstNames(short))
		c.Hint = "set TimeoutStopSec=30s in the unit"
	case len(unknown) > 0:
		c.Level = checks.Block
		c.Detail = "systemd's stop timeout cannot be read: " + phrase.FirstNames(unknown)
		c.Hint = "check the ssh connection, which the restart command uses too"
	}
	return c
}
