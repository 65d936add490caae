package roll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/roll"
)

// readBinary reads the file of --binary and stores its hash in the options. Without the flag
// it returns nil.
func readBinary(c *cli.Context, o *roll.Options) (*roll.Binary, error) {
	path := c.String("binary")
	if path == "" {
		return nil, nil
	}
	if o.Driver != roll.DriverInPlace {
		return nil, shell.WithHint(shell.Usagef("%s: --binary goes with --driver inplace, and not with %s", c.Command.HelpName, o.Driver),
			"install the new binary on every node, and roll with --upgrade-to")
	}
	b, err := shell.Interruptible(c.Context, func() (*roll.Binary, error) {
		b, err := roll.ReadBinary(path)
		return b, shell.WithHint(shell.WithCode(shell.ExitConfig, err), "--binary takes the tidal executable of the new release")
	})
	if err != nil {
		return nil, err
	}
	o.Binary = b.SHA256
	return b, nil
}

func (a *app) stage(c *cli.Context) error {
	o := roll.Options{Driver: roll.DriverInPlace}
	b, err := readBinary(c, &o)
	if err == nil && b == nil {
		err = shell.WithHint(shell.Usagef("%s: --binary is missing", c.Command.HelpName), "tidal roll stage --binary FILE")
	}
	if err != nil {
		return err
	}
	w, err := a.openSession(c)
	if err != nil {
		return err
	}
	defer w.journal.Close()
	nodes, err := w.cluster.binaries(c)
	if err != nil {
		return err
	}
	w.announce()
	v, err := w.cluster.View(c.Context)
	if err != nil {
		return fmt.Errorf("get the state of the cluster: %w", err)
	}
	var all []roll.Staged
	if err = nodes.Stage(c.Context, v.IDs(), b.SHA256, b, func(s roll.Staged) { all = append(all, s) }); err != nil {
		return shell.WithCode(shell.ExitRefused, err)
	}
	slices.SortFunc(all, func(x, y roll.Staged) int { return strings.Compare(x.Node, y.Node) })
	if w.format == shell.FormatJSON {
		return a.WriteJSON(map[string]any{"staged": all})
	}
	rows := make([][]string, 0, len(all))
	for _, s := range all {
		rows = append(rows, []string{s.Node, s.Version, s.Levels.String(), s.SHA256[:12], s.Path})
	}
	return a.WriteTable([]string{"NODE", "VERSION", "SPEAKS", "SHA256", "PATH"}, rows)
}

// rollback returns the upgraded nodes to their previous binary.
func (a *app) rollback(c *cli.Context) error {
	for _, name := range []string{"binary", "upgrade-to"} {
		if c.IsSet(name) {
			return shell.Usagef("%s takes no --%s: each node has kept its previous binary", c.Command.HelpName, name)
		}
	}
	w, err := a.openSession(c)
	if err != nil {
		return err
	}
	defer w.journal.Close()
	o, err := optionsOf(c, w.defaults)
	if err != nil {
		return err
	}
	if o.Driver != roll.DriverInPlace {
		return shell.WithHint(shell.Usagef("%s: only nodes that restart in place keep their previous binary, and the driver is %s", c.Command.HelpName, o.Driver),
			"put the old binary back on every node, and roll with --upgrade-to")
	}
	nodes, err := w.cluster.binaries(c)
	if err != nil {
		return err
	}
	plan := func() (*roll.Plan, error) {
		if err = w.findPrevious(c, nodes, &o); err != nil {
			return nil, err
		}
		return w.plan(c.Context, o, nil)
	}
	if !c.Bool("dry-run") {
		return w.start(c, nil, plan)
	}
	p, err := plan()
	if err != nil {
		return err
	}
	if err = w.preview(c, p); err != nil {
		return err
	}
	return w.cluster.stage(c.Context, p, nil) // without an upload it only checks
}

// findPrevious stores the binary from before the last upgrade in the options.
func (w *session) findPrevious(c *cli.Context, nodes *roll.Tidal, o *roll.Options) error {
	v, err := w.cluster.View(c.Context)
	if err != nil {
		return fmt.Errorf("get the state of the cluster: %w", err)
	}
	all, problems := nodes.Ask(c.Context, v)
	for _, id := range v.IDs() {
		if err = problems[id]; err != nil {
			return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("the previous binary of node %s is unknown: %w", id, err)),
				"if the new binary does not start, replace it with the file beside it that ends in .previous, and start the node")
		}
	}
	upgrade, err := w.lastUpgrade(c.Context, all)
	if err != nil {
		return err
	}
	now := upgrade.Options.Binary
	versions := map[string]string{} // by hash
	var kept []string
	none := false // a node has no previous binary
	for _, id := range v.IDs() {
		p := all[id]
		switch has := previousBinary(&p); {
		case p.Running.SHA256 != now:
		case has == nil:
			none = true
			kept = append(kept, "node "+id+" keeps none")
		default:
			versions[has.SHA256] = has.Version
			kept = append(kept, fmt.Sprintf("node %s keeps %s (%.12s)", id, has.Version, has.SHA256))
		}
	}
	if len(kept) == 0 {
		return fmt.Errorf("there is nothing to roll back: no node runs %s (%.12s), the binary of the last upgrade", upgrade.Options.Version, now)
	}
	if len(versions) != 1 || none {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("the nodes do not all keep the same previous binary: %s", shell.FirstFew(kept))), "name the binary yourself: tidal roll --binary FILE")
	}
	for sum, version := range versions {
		o.Binary, o.Version, o.Back = sum, version, true
	}
	return nil
}

// lastUpgrade returns the plan of the last roll that changed the binary. A complete rollback
// counts as such a roll, so a second rollback leads forward again. An incomplete rollback is
// skipped, so that the next one continues it.
func (w *session) lastUpgrade(ctx context.Context, all map[string]api.Programs) (*roll.Plan, error) {
	list, err := w.journal.Rolls(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the rolls: %w", err)
	}
	for _, brief := range list {
		r, err := w.journal.Roll(ctx, brief.ID)
		if api.CodeOf(err) == api.CodeRollNotFound {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("read roll %d: %w", brief.ID, err)
		}
		p, err := planOf(&r)
		if err != nil {
			return nil, err
		}
		if sum := p.Options.Binary; sum != "" && (!p.Options.Back || everywhere(all, sum)) {
			return p, nil
		}
	}
	return nil, shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("there is nothing to roll back: no roll in the history changed the binary")),
		"tidal roll history lists them; roll to the binary that you want: tidal roll --binary FILE")
}

// previousBinary returns the binary that a node ran before, or nil. If nodes share a path, the
// first node that rolled back has installed it for all.
func previousBinary(p *api.Programs) *api.Program {
	for _, x := range []*api.Program{p.Previous, p.Installed} {
		if x != nil && x.SHA256 != p.Running.SHA256 {
			return x
		}
	}
	return nil
}

// everywhere reports whether every node runs the binary with that hash.
func everywhere(all map[string]api.Programs, sum string) bool {
	for _, p := range all {
		if p.Running.SHA256 != sum {
			return false
		}
	}
	return true
}
