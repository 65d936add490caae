package hosts

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/provision"
)

const readyTimeout = 5 * time.Minute

// app is the receiver of the commands in this package.
type app struct{ console.App }

// hostFlags returns the flags that describe the machines.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		loginFlag(),
		&cli.StringSliceFlag{Name: "zone", Usage: "a node's failure domain, `ID=ZONE` (may be repeated)"},
		&cli.StringSliceFlag{Name: "name", Usage: "another `NAME` for every node's certificate, such as a load balancer's (may be repeated)"},
	}
}

func loginFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "ssh", Usage: "log in to a node's machine by another name, `ID=DESTINATION` (may be repeated)", DefaultText: "its HOST"}
}

// clusterOptions reads a cluster's name and its machines.
func (a *app) clusterOptions(c *cli.Context) (o provision.CreateOptions, err error) {
	o = provision.CreateOptions{Name: c.Args().First(), Connect: a.connect}
	if o.Name == "" || strings.Contains(o.Name, "=") {
		return o, fault.WithHint(fault.Usagef("cluster %s: the cluster's NAME is missing", c.Command.Name), "usage: "+c.Command.UsageText)
	}
	if err = pki.CheckCluster(o.Name); err != nil {
		return o, err
	}
	if o.Options, err = a.options(c, c.Args().Tail()); err != nil {
		return o, err
	}
	o.Contexts, err = a.Selector().ContextsPath()
	return o, err
}

// dirOf returns the value of --dir, which need not exist yet.
func dirOf(c *cli.Context) (string, error) {
	dir := c.String("dir")
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return dir, nil
	case err == nil && !info.IsDir():
		err = errors.New(dir + " is not a directory")
	}
	return dir, fault.WithCode(fault.Config, err)
}

// options reads the machines in args, and the flags that both commands have.
func (a *app) options(c *cli.Context, args []string) (provision.Options, error) {
	hosts, err := provision.ParseHosts(
		provision.HostArguments{Nodes: args, Names: c.StringSlice("name"), Logins: c.StringSlice("ssh"), Zones: c.StringSlice("zone")}, provision.SSH)
	if err != nil {
		err = fault.Usagef("%s: %w", strings.TrimPrefix(c.Command.HelpName, "tidal "), err)
		return provision.Options{}, fault.WithHint(err, cmp.Or(contexts.HintOf(err), "usage: "+c.Command.UsageText))
	}
	dir, err := dirOf(c)
	return provision.Options{Hosts: hosts, Dir: dir, Timeout: console.Timeout(c), Notes: a, Resolve: net.DefaultResolver.LookupHost}, err
}

func (a *app) printResult(r provision.Result, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(r)
	}
	var rows [][]string
	for _, n := range r.Nodes {
		rows = append(rows, []string{n.Node, n.Address})
	}
	return a.WriteTable([]string{"NODE", "ADDRESS"}, rows)
}

func (a *app) connect(c contexts.ClusterContext) (provision.Cluster, error) {
	return a.Selector().TargetAt(c).Connect()
}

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

// AddCommand returns `tidal node add`.
func AddCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "add",
		Usage:     "set up and start a new node on a machine that has the package, over ssh",
		UsageText: "tidal node add ID=[USER@]HOST[,NAME…] …",
		Description: "The machine creates the node's key, and gets its certificate from the cluster. A cluster with certificates in\n" +
			"files needs the authority in DIR instead. The command returns when the node serves, and can be repeated.\n" +
			"It also sets up a member again after `tidal node replace`. It needs ssh as `tidal cluster create` does.",
		Flags: slices.Concat(console.ConnectFlags(), hostFlags(), []cli.Flag{
			&cli.StringFlag{Name: "dir", Usage: "`DIR` of the authority, for certificates in files and for further issuers", DefaultText: "that of the context's bundle"},
			console.TimeoutFlag("time limit for the nodes to become ready", readyTimeout), console.OutputFlag(),
		}),
		Action: a.add,
	}
}

func (a *app) add(c *cli.Context) error {
	o, err := a.options(c, c.Args().Slice())
	if err != nil {
		return err
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	result, err := provision.Add(c.Context, cl, t, o)
	if err != nil {
		return err
	}
	return a.printResult(result, console.Format(c))
}

// ReclaimCommand returns `tidal cluster reclaim`.
func ReclaimCommand(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "reclaim",
		Usage:     "become the admin of a cluster whose authority is lost, over ssh",
		UsageText: "tidal cluster reclaim NAME ID=[USER@]HOST … [--dir DIR]",
		Description: "For a cluster with automatic certificates; name all of its nodes. The command creates an authority and an admin on\n" +
			"this machine, adds the new root on each HOST, and writes the context NAME. No node restarts, and no request is\n" +
			"refused. `tidal certs rotate` then moves the cluster to the new root. It needs ssh as `tidal cluster create` does.",
		Flags: []cli.Flag{
			loginFlag(),
			&cli.StringFlag{Name: "dir", Usage: "`DIR` for the new authority and the admin's certificate", DefaultText: "NAME, beside the operator's file"},
			console.TimeoutFlag("time limit for the nodes to trust the new root", readyTimeout), console.OutputFlag(),
		},
		Action: a.reclaim,
	}
}

func (a *app) reclaim(c *cli.Context) error {
	o, err := a.clusterOptions(c)
	if err != nil {
		return err
	}
	result, err := provision.Reclaim(c.Context, o)
	if err != nil {
		return err
	}
	return a.printResult(result, console.Format(c))
}
