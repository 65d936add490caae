package preflight

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/internal/machine"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

// CheckUnits checks before a reboot that ssh reaches each machine, and that systemd would start the
// node at boot. It takes the name of the systemd unit from the recipe's value "unit".
func CheckUnits(ctx context.Context, cluster *recipe.Cluster, nodes []string) roll.Check {
	check := roll.Check{Name: checkname.Unit, Level: roll.OK, Detail: "systemd starts every node at boot"}
	var queries errgroup.Group
	queries.SetLimit(machineConcurrency)
	for _, id := range nodes {
		// `systemctl is-enabled` also succeeds for a unit that is enabled only until the next boot,
		// so the command rules out the state enabled-runtime itself. A greeting of the login shell may come before it.
		command := `state=$(` + machine.PresetLogin + ` systemctl is-enabled {unit}) && [ "$state" = "${state%enabled-runtime}" ] || { echo "its unit {unit} is $state"; exit 1; }`
		if cluster.Config.Value(id, "unit") == "" {
			command = machine.PresetLogin + " true"
			check.Level = roll.Warn
			check.Detail = "not checked: whether the nodes start at boot, since the recipe has no value unit"
		}
		queries.Go(func() error {
			_, err := cluster.RunForNode(ctx, id, command, machineTimeout)
			if failed, ok := errors.AsType[*remote.CommandError](err); ok {
				return fmt.Errorf("node %s is not known to return from a reboot: %.300s", id, failed.Exit())
			}
			return err
		})
	}

	if err := queries.Wait(); err != nil {
		check.Level = roll.Block
		check.Detail = err.Error()
		check.Hint = "ssh must log in without a prompt, and the node's unit must be enabled with `sudo systemctl enable`"
	}
	return check
}
