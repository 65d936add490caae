package roll

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
)

// readBinary reads the file of --binary and stores its hash in the options. Without the flag
// it returns nil.
func readBinary(c *cli.Context, path string, o *roll.Options) (*roll.Binary, error) {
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

func (a *app) stage(c *cli.Context, flags *stageFlags) error {
	o := roll.Options{Driver: roll.DriverInPlace}
	b, err := readBinary(c, flags.binary, &o)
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
