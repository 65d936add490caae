package preflight

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"tidal/roll"
	"tidal/roll/checkname"
)

// CheckUnit checks that systemd would start the nodes again: their unit must exist, and it must be
// enabled if the preset reboots the machine. It returns no check for a command that uses no systemd.
func CheckUnit(ctx context.Context, d *roll.Exec, nodes []roll.Node) []roll.Check {
	if !d.UsesSystemd() {
		return nil
	}
	problems := make([]string, len(nodes))
	unanswered := make([]string, len(nodes))
	var queries errgroup.Group
	queries.SetLimit(roll.QueryConcurrency)
	for i, n := range nodes {
		queries.Go(func() error {
			var err error
			problems[i], err = unitProblem(ctx, d, n)
			if err != nil {
				unanswered[i] = n.ID
			}
			return nil
		})
	}
	_ = queries.Wait() // The functions return no errors.
	isEmpty := func(text string) bool { return text == "" }
	problems = slices.DeleteFunc(problems, isEmpty)
	unanswered = slices.DeleteFunc(unanswered, isEmpty)

	check := roll.Check{Name: checkname.Unit, Level: roll.OK, Detail: "systemd can start every node"}
	switch {
	case len(problems) > 0:
		check.Level = roll.Block
		check.Detail = "systemd would not start every node again: " + roll.FirstNames(problems)
		check.Hint = "install tidal's units on that machine, and run `sudo systemctl enable tidal` there"
	case len(unanswered) > 0:
		// This is only a warning, because the ssh key may be restricted to the commands that
		// restart a node, and so may not permit this query. If ssh does not work at all, the
		// check "kill-time" blocks the roll.
		check.Level = roll.Warn
		check.Detail = "the state of the unit tidal cannot be read on " + roll.FirstNames(unanswered)
	}
	return []roll.Check{check}
}

// unitProblem returns the reason why systemd would not start a node again, or "" if there is none.
func unitProblem(ctx context.Context, d *roll.Exec, n roll.Node) (string, error) {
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
