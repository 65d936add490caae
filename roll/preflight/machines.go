package preflight

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/profile/systems"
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
func CheckOtherSystems(ctx context.Context, nodes []clusterview.Node, coveredByNode map[string]Covered) checks.Check {
	found, failure := askMachines(nodes, func(n clusterview.Node) ([]string, error) {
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
		return checks.Check{
			Name:   checks.OtherSystems,
			Level:  checks.Block,
			Detail: "a reboot would also stop, without a check or a handover: " + found,
			Hint: "describe that cluster with `tidal context add`, and name it with --shares-hosts; " +
				"or accept what its stop costs with --stop-unchecked " + firstSystem,
		}
	}
	if failure != nil {
		return checks.Check{Name: checks.OtherSystems, Level: checks.Unknown, Detail: failure.Error()}
	}
	return checks.Check{Name: checks.OtherSystems, Level: checks.OK, Detail: "the roll names each supported system that listens on the machines"}
}

// CheckListeners warns of the services that listen on a TCP port of the nodes' machines, and that nothing would start
// after a reboot. It asks each machine over ssh, and never blocks a roll.
func CheckListeners(ctx context.Context, nodes []clusterview.Node) checks.Check {
	found, failure := askMachines(nodes, func(n clusterview.Node) ([]string, error) {
		services, err := roll.MachineOf(n).ServicesNotStartedAtBoot(ctx)
		if err != nil {
			return nil, fmt.Errorf("not checked: the services on the machine of node %s, because %w", n.ID, err)
		}
		return services, nil
	})

	if found != "" {
		detail := "the roll pauses if a service does not return from the reboot: " + found
		return checks.Check{Name: checks.Listeners, Level: checks.Warn, Detail: detail, Hint: "enable its unit with `sudo systemctl enable`, or stop the service"}
	}
	if failure != nil {
		return checks.Check{Name: checks.Listeners, Level: checks.Unknown, Detail: failure.Error()}
	}
	return checks.Check{Name: checks.Listeners, Level: checks.OK, Detail: "no listening service is known to stay down after a reboot"}
}

// CheckMounts warns of the file systems on the nodes' machines that nothing would mount after a reboot. It asks each
// machine over ssh, and never blocks a roll.
func CheckMounts(ctx context.Context, nodes []clusterview.Node) checks.Check {
	found, failure := askMachines(nodes, func(n clusterview.Node) ([]string, error) {
		mountPoints, err := roll.MachineOf(n).MountsNotMadeAtBoot(ctx)
		if err != nil {
			return nil, fmt.Errorf("not checked: the file systems on the machine of node %s, because %w", n.ID, err)
		}
		return mountPoints, nil
	})

	if found != "" {
		detail := "the roll pauses if a file system does not return from the reboot, and nothing mounts " + found
		return checks.Check{Name: checks.Mounts, Level: checks.Warn, Detail: detail, Hint: "add it to /etc/fstab, or unmount it"}
	}
	if failure != nil {
		return checks.Check{Name: checks.Mounts, Level: checks.Unknown, Detail: failure.Error()}
	}
	return checks.Check{Name: checks.Mounts, Level: checks.OK, Detail: "no file system is known to stay away after a reboot"}
}

// CheckAutomaticUpdates warns of the machines that install updates by themselves. A package may then restart a node at
// any time, without the checks of a roll, and on several machines at once. It asks each machine over ssh, and never
// blocks a roll.
func CheckAutomaticUpdates(ctx context.Context, nodes []clusterview.Node) checks.Check {
	found, failure := askMachines(nodes, func(n clusterview.Node) ([]string, error) {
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
		return checks.Check{
			Name:   checks.Updates,
			Level:  checks.Warn,
			Detail: "automatic updates can restart a node outside any roll: " + found,
			Hint:   "turn them off with `sudo systemctl disable --now TIMER`, and patch with rolls instead",
		}
	case failure != nil:
		return checks.Check{Name: checks.Updates, Level: checks.Unknown, Detail: failure.Error()}
	}
	return checks.Check{Name: checks.Updates, Level: checks.OK, Detail: "no machine installs updates by itself"}
}

// askMachines asks the machines of several nodes at once. It describes what they have found, as in "X on the machine of
// a, b; Y on the machine of c", and returns the first failure.
func askMachines(nodes []clusterview.Node, ask func(clusterview.Node) ([]string, error)) (description string, firstFailure error) {
	findings := make([][]string, len(nodes))
	failures := make([]error, len(nodes))
	roll.AskEach(nodes, func(i int, n clusterview.Node) {
		findings[i], failures[i] = ask(n)
	})

	nodesByFinding := map[string][]string{}
	for i, n := range nodes {
		for _, found := range findings[i] {
			nodesByFinding[found] = append(nodesByFinding[found], n.ID)
		}
	}

	var parts []string
	for _, found := range slices.Sorted(maps.Keys(nodesByFinding)) {
		parts = append(parts, found+" on the machine of "+phrase.FirstNames(nodesByFinding[found]))
	}
	return strings.Join(parts, "; "), cmp.Or(failures...)
}
