package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/internal/machine"
	"tidal/roll/systems"
)

// Covered names what a roll looks after on one machine, or may stop there unchecked.
type Covered struct {
	Systems []string
	// Units has the systemd units of its nodes. They identify the system of a recipe without a profile.
	Units []string
}

func (c Covered) includes(running machine.RunningSystem) bool {
	isItsUnit := func(unit string) bool { return unit != "" && (running.Unit == unit || running.Unit == unit+".service") }
	return slices.Contains(c.Systems, running.Name) || slices.ContainsFunc(c.Units, isItsUnit)
}

// SystemNames returns the names of all systems that CheckOtherSystems recognises.
func SystemNames() []string { return append(systems.Names(), machine.SystemTidal) }

// CheckOtherSystems blocks the reboot of a machine on which a supported system listens that the roll does not cover. The
// reboot would stop that node without a check or a handover. It asks each machine over ssh.
func CheckOtherSystems(ctx context.Context, nodes []roll.Node, coveredByNode map[string]Covered) roll.Check {
	found, failure := askMachines(nodes, func(n roll.Node) ([]string, error) {
		running, err := roll.MachineOf(n).RunningSystems(ctx)
		if err != nil {
			return nil, fmt.Errorf("not checked: whether another system runs on the machine of node %s, because %w", n.ID, err)
		}

		var names []string
		for _, system := range slices.DeleteFunc(running, coveredByNode[n.ID].includes) {
			names = append(names, system.Name)
		}
		return slices.Compact(slices.Sorted(slices.Values(names))), nil
	})

	if found != "" {
		firstSystem, _, _ := strings.Cut(found, " ")
		return roll.Check{
			Name:   checkname.OtherSystems,
			Level:  roll.Block,
			Detail: "a reboot would also stop, without a check or a handover: " + found,
			Hint: "describe that cluster with `tidal context add`, and name it with --shares-hosts; " +
				"or accept what its stop costs with --stop-unchecked " + firstSystem,
		}
	}
	if failure != nil {
		return roll.Check{Name: checkname.OtherSystems, Level: roll.Unknown, Detail: failure.Error()}
	}
	return roll.Check{Name: checkname.OtherSystems, Level: roll.OK, Detail: "the roll names each supported system that listens on the machines"}
}
