package roll

import (
	"context"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/plural"
	"tidal/roll/clusterview"
	"tidal/roll/internal/machine"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// Exec is a Driver that restarts nodes with a shell command. The command may have the placeholders
// {node} for the node's id, {address} for its URL, {host} for the host in that URL, and {label} for
// the part of the host before the first dot.
type Exec struct {
	Command string
	// Cluster is used to renew the claim on the node's drain before the command runs.
	Cluster System
	Limit   time.Duration // timeout of the command
	// Preset is the name of the preset that Command comes from, such as PresetPatch, or "".
	Preset string
}

// Reboots reports whether the command reboots the machine of its node.
func (d *Exec) Reboots() bool { return d.Preset == plans.PresetReboot || d.Preset == plans.PresetPatch }

// rebootsOverSSH reports whether a roll may log in to the machines. With a driver of a program's own it must not,
// whatever the plan says.
func rebootsOverSSH(driver Driver) bool {
	command, isCommand := driver.(*Exec)
	return isCommand && command.Reboots()
}

// UsesSystemd reports whether systemd stops and starts the node.
func (d *Exec) UsesSystemd() bool { return d.Preset == plans.PresetSystemd || d.Reboots() }

// Restart implements Driver. The command runs outside the cluster, so the cluster could not stop it
// if another operator had taken the roll over. Restart therefore first renews the claim on the
// node's drain, which succeeds only for the roll's current operator.
func (d *Exec) Restart(ctx context.Context, n clusterview.Node, h Hold) error {
	command := d.Command
	// The Runner has already patched the machine, so only the reboot is left.
	if d.Preset == plans.PresetPatch {
		command = machine.RebootCommand
	}
	line, err := expandCommand(command, n)
	if err != nil {
		return err
	}
	if err = RenewClaim(ctx, d.Cluster, n, h); err != nil {
		return err
	}
	// Cancelling the command could leave the node stopped, so the command runs to its end even if
	// another operator takes the roll over.
	err = remote.Shell(context.WithoutCancel(ctx), d.Limit, line, "TIDAL_NODE="+n.ID, "TIDAL_ADDRESS="+n.Address, fmt.Sprintf("TIDAL_ROLL=%d", h.Roll))
	if d.Reboots() {
		return machine.RebootError(err)
	}
	return err
}

// RenewClaim renews the claim on the drain of node n, if n is live. A driver calls it right before
// it stops the node from outside the cluster. If RenewClaim fails, the driver must leave the node
// alone and return the error.
func RenewClaim(ctx context.Context, c System, n clusterview.Node, h Hold) error {
	if n.Live() {
		owned, err := c.Drain(ctx, n.ID, h)
		if err != nil {
			return NothingDone(err)
		}
		if owned > n.Owned { // the claim had expired, and the node has taken tables since
			return &api.Error{Code: api.CodeClaimed, Message: fmt.Sprintf("node %s owns %s again", n.ID, plural.Count(owned, "table"))}
		}
	}
	return nil
}

// expandCommand replaces the placeholders in command with the values of node n. It fails unless the
// values are safe in both a local and a remote shell. They are inserted without quotes, because
// added quotes would be taken literally inside a word that is already quoted. The brackets of an
// IPv6 URL are harmless: the shell reads them as a glob, finds no matching file, and leaves the
// word as it is.
func expandCommand(command string, n clusterview.Node) (string, error) {
	host := n.Host()
	label, _, _ := strings.Cut(host, ".")
	words := []string{}
	for _, w := range []struct{ name, word string }{{"node", n.ID}, {"host", host}, {"label", label}, {"address", n.Address}} {
		// CheckWord would refuse the brackets of an IPv6 address, which a URL needs.
		if err := remote.CheckWord("the "+w.name+" of node "+n.ID, strings.NewReplacer("[", "", "]", "").Replace(w.word)); err != nil {
			return "", err
		}
		words = append(words, "{"+w.name+"}", w.word)
	}
	return strings.NewReplacer(words...).Replace(command), nil
}

// MachineOf returns the machine that runs a node, as the presets reach it.
func MachineOf(n clusterview.Node) machine.Machine { return machine.New(shellOf(n)) }

// shellOf returns a shell whose commands have the same placeholders as those of Exec.
func shellOf(n clusterview.Node) machine.LocalShell {
	return machine.LocalShell{
		Placeholders: func(command string) (string, error) { return expandCommand(command, n) },
		Summarize:    func(failed *remote.CommandError) string { return clip.Fit(failed.Exit(), remote.OutputShown) },
	}
}

// Manual prompts the operator to restart each node.
type Manual struct {
	Tell func(text string)
}

// Restart implements Driver.
func (d *Manual) Restart(_ context.Context, n clusterview.Node, _ Hold) error {
	d.Tell(fmt.Sprintf("restart node %s now (%s): it owns nothing", n.ID, n.Address))
	return nil
}

// flyCommand restarts a machine on Fly. Its host name is ID.vm.APP.internal, so {label} gives the machine's id.
// The token goes through a pipe from the shell's own printf, because other users can read the arguments of a process.
const flyCommand = `printf 'Authorization: Bearer %s\n' "$FLY_API_TOKEN" | curl -fsS --max-time 60 -X POST -H @-` +
	` "${FLY_API_HOSTNAME:-https://api.machines.dev}"/v1/apps/"$FLY_APP_NAME"/machines/{label}/restart`

func commandsByPreset() map[string]string {
	return map[string]string{
		plans.PresetSystemd: machine.RestartUnitCommand,
		plans.PresetReboot:  machine.RebootCommand,
		plans.PresetPatch:   machine.PatchCommand + " && " + machine.RebootCommand,
		plans.PresetFly:     flyCommand,
	}
}

// Preset returns the preset's shell command if command is the name of a preset. Otherwise it
// returns command unchanged.
func Preset(command string) string {
	if text, isPreset := commandsByPreset()[command]; isPreset {
		return text
	}
	return command
}
