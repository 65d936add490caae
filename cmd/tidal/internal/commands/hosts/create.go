package hosts

import (
	"net/netip"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/provision"
)

// CreateCommand returns `tidal cluster create`.
func CreateCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "create",
		Usage:     "set up and start a cluster on machines that have the package, over ssh",
		UsageText: "tidal cluster create NAME ID=[USER@]HOST[,NAME…] … [--dir DIR] [--files]",
		Description: "Creates an authority on this machine, and a key and a configuration on each HOST. Then it starts the nodes,\n" +
			"makes their certificates automatic, and writes the context NAME. No private key leaves its machine.\n" +
			"It needs ssh without a question, and root or sudo without a password. Nodes and clients dial HOST on port " + provision.Port + ".\n" +
			"After an interruption, run it again. It never replaces the files of a node that has run.",
		Flags: append(hostFlags(),
			&cli.StringFlag{Name: "dir", Usage: "`DIR` for the authority and the admin's certificate", DefaultText: "NAME, beside the operator's file"},
			&cli.StringSliceFlag{Name: "allow", Usage: "let a new authority also sign for this `DOMAIN`, for later nodes (may be repeated)"},
			&cli.BoolFlag{Name: "files", Usage: "keep certificates in files, which you renew with tidal certs renew"},
			console.TimeoutFlag("time limit for the nodes to become ready", readyTimeout), console.OutputFlag()),
		Action: a.create,
	}
}

func (a *app) create(c *cli.Context) error {
	o, err := a.createOptions(c)
	if err != nil {
		return err
	}
	result, err := provision.Create(c.Context, o)
	if err != nil {
		return err
	}
	return a.printResult(result, console.Format(c))
}

// createOptions reads and checks the command line.
func (a *app) createOptions(c *cli.Context) (o provision.CreateOptions, err error) {
	if o, err = a.clusterOptions(c); err != nil {
		return o, err
	}
	o.Allow = c.StringSlice("allow")
	o.Automatic = !c.Bool("files")
	if len(o.Hosts) > config.MaxMembers {
		return o, fault.WithHint(fault.Usagef("cluster create: %d nodes are named, and a cluster has at most %d founders", len(o.Hosts), config.MaxMembers), "`tidal node add` adds the others")
	}
	for _, text := range o.Allow { // the authority is created only after the machines have answered
		if _, notNetwork := netip.ParsePrefix(text); notNetwork != nil {
			if _, err = pki.ParseName(text); err != nil {
				return o, err
			}
		}
	}
	return o, nil
}
