package preflight

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

// machineTimeout limits each question to the machine of a recipe's node.
const machineTimeout = 20 * time.Second

// exitNoProgram is the exit code of a shell that has not found its command.
const exitNoProgram = 127

const sshLoginHint = "ssh must log in without a prompt; ~/.ssh/config sets the user, the port and the key"

// login is the way in which a roll will reach the machine of a node.
type login struct {
	ssh          string // begins a command on the machine, and has the node's placeholders
	usesSudo     bool
	restartsUnit bool // the roll restarts the systemd unit that the value "unit" names
}

// loginOf recognises the ways in which the presets and the generated recipes restart a node. It returns
// false for any other command, which tidal cannot try without restarting the node.
func loginOf(settings *recipe.Settings, o plans.Options) (login, bool) {
	if o.Reboots() {
		return login{ssh: machine.PresetLogin, usesSudo: true}, true
	}
	restart, _ := settings.Restart.(string)
	if !strings.HasPrefix(restart, "{ssh} ") {
		return login{}, false
	}
	bySystemd := regexp.MustCompile(`^\{ssh\} (sudo (-n )?)?systemctl (restart|start) \{unit\}$`)
	return login{
		ssh:          "{ssh}",
		usesSudo:     strings.HasPrefix(restart, "{ssh} sudo "),
		restartsUnit: bySystemd.MatchString(restart),
	}, true
}

// CheckLogins tries ssh, sudo and the unit on the machine of each node, so that a mistake shows in the
// plan instead of after the first drain. It changes nothing on the machines.
func CheckLogins(ctx context.Context, cluster *recipe.Cluster, settings *recipe.Settings, o plans.Options, nodes []clusterview.Node) []checks.Check {
	way, isKnown := loginOf(settings, o)
	if !isKnown {
		return nil
	}

	results := make([]checks.Check, len(nodes))
	roll.AskEach(nodes, func(i int, _ clusterview.Node) {
		results[i] = checkLogin(ctx, cluster, way, &nodes[i])
		results[i].Name = checks.Login
	})

	for _, level := range []checks.Level{checks.Block, checks.Unknown} {
		if at := slices.IndexFunc(results, func(c checks.Check) bool { return c.Level == level }); at >= 0 {
			return results[at : at+1]
		}
	}
	return []checks.Check{{Name: checks.Login, Level: checks.OK, Detail: "every machine accepts the login that the roll needs"}}
}

func checkLogin(ctx context.Context, cluster *recipe.Cluster, way login, n *clusterview.Node) checks.Check {
	command := way.ssh
	if way.usesSudo {
		command += " sudo -n"
	}
	if way.restartsUnit {
		command += " systemctl show --property=LoadState --property=ActiveState {unit}"
	} else {
		command += " true"
	}

	properties, err := cluster.RunForNode(ctx, n.ID, command, machineTimeout)
	if err == nil && way.restartsUnit {
		return judgeUnit(n, cluster.Config.Value(n.ID, "unit"), properties)
	}
	if err == nil {
		return checks.Check{Level: checks.OK}
	}
	failed, hasRun := errors.AsType[*remote.CommandError](err)
	if !hasRun {
		return loginNotChecked(n, err.Error())
	}

	switch {
	case slices.Contains([]int{remote.ExitOfSSH, exitNoProgram, remote.NoExitCode}, remote.ExitCodeOf(err)):
		return checks.Check{
			Level:  checks.Block,
			Detail: fmt.Sprintf("tidal cannot run commands on the machine of node %s: %.300s", n.ID, failed.Exit()),
			Hint:   sshLoginHint,
		}
	case way.usesSudo && sudoRefusesEverything(ctx, cluster, way, n):
		return checks.Check{
			Level:  checks.Block,
			Detail: fmt.Sprintf("sudo does not work on the machine of node %s: %.300s", n.ID, failed.Exit()),
			Hint:   "let the user run the roll's commands with NOPASSWD in sudoers",
		}
	}
	// The key or sudoers may permit only the exact commands of a roll, which then work all the same.
	return loginNotChecked(n, failed.Exit())
}

// sudoRefusesEverything reports whether sudo itself refuses even to list the user's rights. It lists them
// without a password as soon as one command needs none.
func sudoRefusesEverything(ctx context.Context, cluster *recipe.Cluster, way login, n *clusterview.Node) bool {
	_, err := cluster.RunForNode(ctx, n.ID, way.ssh+" sudo -n -l", machineTimeout)
	failed, hasFailed := errors.AsType[*remote.CommandError](err)
	return hasFailed && regexp.MustCompile(`(?m)^sudo: |may not run sudo`).MatchString(failed.Output)
}

// judgeUnit reads the properties that systemctl has shown of a node's unit.
func judgeUnit(n *clusterview.Node, unit, properties string) checks.Check {
	property := func(name string) string {
		_, rest, _ := strings.Cut(properties, name+"=")
		value, _, _ := strings.Cut(rest, "\n")
		return strings.TrimSpace(value)
	}
	loadState := property("LoadState")
	activeState := property("ActiveState")

	check := checks.Check{Level: checks.Block, Hint: "set the recipe's value unit to the systemd unit that runs the node"}
	switch {
	case loadState == "":
		return loginNotChecked(n, "systemctl shows no state of the unit "+unit)
	case loadState != "loaded":
		check.Detail = fmt.Sprintf("the unit %s of node %s is %.40s", unit, n.ID, loadState)
	case n.Live() && (activeState == "inactive" || activeState == "failed"):
		check.Detail = fmt.Sprintf("node %s runs, but its unit %s is %s, so something else has started the node", n.ID, unit, activeState)
	default:
		return checks.Check{Level: checks.OK}
	}
	return check
}

func loginNotChecked(n *clusterview.Node, cause string) checks.Check {
	return checks.Check{Level: checks.Unknown, Detail: fmt.Sprintf("not checked: whether the restart of node %s will be permitted: %.300s", n.ID, cause)}
}

// CheckUnits checks before a reboot that ssh reaches each machine, and that systemd would start the
// node at boot. It takes the name of the systemd unit from the recipe's value "unit".
func CheckUnits(ctx context.Context, cluster *recipe.Cluster, nodes []string) checks.Check {
	check := checks.Check{Name: checks.Unit, Level: checks.OK, Detail: "systemd starts every node at boot"}
	var queries errgroup.Group
	queries.SetLimit(roll.QueryConcurrency)
	for _, id := range nodes {
		// `systemctl is-enabled` also succeeds for a unit that is enabled only until the next boot,
		// so the command rules out the state enabled-runtime itself. A greeting of the login shell may come before it.
		command := `state=$(` + machine.PresetLogin + ` systemctl is-enabled {unit}) && [ "$state" = "${state%enabled-runtime}" ] || { echo "its unit {unit} is $state"; exit 1; }`
		if cluster.Config.Value(id, "unit") == "" {
			command = machine.PresetLogin + " true"
			check.Level = checks.Warn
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
		check.Level = checks.Block
		check.Detail = err.Error()
		check.Hint = "ssh must log in without a prompt, and the node's unit must be enabled with `sudo systemctl enable`"
	}
	return check
}
