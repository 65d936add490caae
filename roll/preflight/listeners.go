package preflight

import (
	"context"
	"fmt"

	"tidal/roll"
	"tidal/roll/checkname"
)

// CheckListeners warns of the services that listen on a TCP port of the nodes' machines, and that nothing would start
// after a reboot. It asks each machine over ssh, and never blocks a roll.
func CheckListeners(ctx context.Context, nodes []roll.Node) roll.Check {
	found, failure := askMachines(nodes, func(n roll.Node) ([]string, error) {
		services, err := roll.MachineOf(n).ServicesNotStartedAtBoot(ctx)
		if err != nil {
			return nil, fmt.Errorf("not checked: the services on the machine of node %s, because %w", n.ID, err)
		}
		return services, nil
	})

	if found != "" {
		detail := "the roll pauses if a service does not return from the reboot: " + found
		return roll.Check{Name: checkname.Listeners, Level: roll.Warn, Detail: detail, Hint: "enable its unit with `sudo systemctl enable`, or stop the service"}
	}
	if failure != nil {
		return roll.Check{Name: checkname.Listeners, Level: roll.Unknown, Detail: failure.Error()}
	}
	return roll.Check{Name: checkname.Listeners, Level: roll.OK, Detail: "no listening service is known to stay down after a reboot"}
}
