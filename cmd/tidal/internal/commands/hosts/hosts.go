package hosts

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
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
