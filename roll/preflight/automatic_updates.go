package preflight

import (
	"context"
	"fmt"

	"tidal/roll"
	"tidal/roll/checkname"
)

// CheckAutomaticUpdates warns of the machines that install updates by themselves. A package may then restart a node at
// any time, without the checks of a roll, and on several machines at once. It asks each machine over ssh, and never
// blocks a roll.
func CheckAutomaticUpdates(ctx context.Context, nodes []roll.Node) roll.Check {
	found, failure := askMachines(nodes, func(n roll.Node) ([]string, error) {
		timer, err := roll.MachineOf(n).TimerOfAutomaticUpdates(ctx)
		if err != nil {
			return nil, fmt.Errorf("not checked: whether the machine of node %s installs updates by itself, because %w", n.ID, err)
		}
		if timer == "" {
			return nil, nil
		}
		return []string{timer}, nil
	})

	switch {
	case found != "":
		return roll.Check{
			Name:   checkname.Updates,
			Level:  roll.Warn,
			Detail: "automatic updates can restart a node outside any roll: " + found,
			Hint:   "turn them off with `sudo systemctl disable --now TIMER`, and patch with rolls instead",
		}
	case failure != nil:
		return roll.Check{Name: checkname.Updates, Level: roll.Unknown, Detail: failure.Error()}
	}
	return roll.Check{Name: checkname.Updates, Level: roll.OK, Detail: "no machine installs updates by itself"}
}
