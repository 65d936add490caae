package roll

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/unstable/plural"
)

// These are the values of Options.Driver, which says how a node is restarted.
const (
	DriverInPlace = "inplace" // the node restarts itself, and keeps its port open
	DriverExec    = "exec"    // a command restarts it
	DriverManual  = "manual"  // the operator restarts it

	DriverKubernetes = "kubernetes" // its pod is deleted, and the StatefulSet replaces it
)

// Exec restarts nodes with a shell command. Its placeholders are {node} for the id, {address}
// for the URL, {host} for the URL's host, and {label} for the host's first label.
type Exec struct {
	Command string
	// Cluster is used to renew the claim on the node's drain before the command runs.
	Cluster Cluster
	Limit   time.Duration // timeout of the command
	// Preset is the name of the preset that Command comes from, such as PresetPatch, or "".
	Preset string
}

func (d *Exec) isPreset(preset string) bool { return presetName(d.Preset, d.Command) == preset }

func (d *Exec) reboots() bool { return d.isPreset(PresetReboot) || d.isPreset(PresetPatch) }

func (d *Exec) usesSystemd() bool { return d.isPreset(PresetSystemd) || d.reboots() }

// Restart implements Driver. The cluster cannot block the external command of an operator who has
// lost the roll. Restart therefore renews the claim on the node's drain first, which succeeds only
// for the roll's current operator.
func (d *Exec) Restart(ctx context.Context, n Node, h Hold) error {
	command := d.Command
	// The Runner has already patched the machine, so only the reboot is left.
	if d.isPreset(PresetPatch) {
		command = rebootCommand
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
	err = Shell(context.WithoutCancel(ctx), d.Limit, line, "TIDAL_NODE="+n.ID, "TIDAL_ADDRESS="+n.Address, fmt.Sprintf("TIDAL_ROLL=%d", h.Roll))
	if d.reboots() {
		return rebootError(err)
	}
	return err
}

// RenewClaim renews the drain of a live node right before a driver stops it from outside the
// cluster. After an error the driver must leave the node alone, and return the error.
func RenewClaim(ctx context.Context, c Cluster, n Node, h Hold) error {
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

// expandCommand fills the placeholders of a command. The values are safe in a local and a remote
// shell, and are inserted unquoted: added quotes would be literal inside a quoted word. The
// brackets of an IPv6 URL form a glob, which matches no file and stays as it is.
func expandCommand(command string, n Node) (string, error) {
	host := n.Address
	if u, err := url.Parse(n.Address); err == nil && u.Hostname() != "" {
		host = u.Hostname()
	}
	label, _, _ := strings.Cut(host, ".")
	words := []string{}
	for _, w := range []struct{ name, word string }{{"node", n.ID}, {"host", host}, {"label", label}, {"address", n.Address}} {
		// CheckWord would refuse the brackets of an IPv6 address, which a URL needs.
		if err := CheckWord("the "+w.name+" of node "+n.ID, strings.NewReplacer("[", "", "]", "").Replace(w.word)); err != nil {
			return "", err
		}
		words = append(words, "{"+w.name+"}", w.word)
	}
	return strings.NewReplacer(words...).Replace(command), nil
}

// Manual prompts the operator to restart each node.
type Manual struct {
	Tell func(text string)
}

// Restart implements Driver.
func (d *Manual) Restart(_ context.Context, n Node, _ Hold) error {
	d.Tell(fmt.Sprintf("restart node %s now (%s): it owns nothing", n.ID, n.Address))
	return nil
}
