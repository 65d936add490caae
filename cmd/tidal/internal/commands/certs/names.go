package certs

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// namesOptions holds the flags of `certs names add` and `certs names remove`.
type namesOptions struct {
	node string
}

func (a *app) namesCommand() *cli.Command {
	opts := &namesOptions{}
	flags := func() []cli.Flag {
		return append(console.ConnectFlags(), followTimeoutFlag(), &cli.StringFlag{
			Name:        flagNode,
			Usage:       "change only the node with this `ID`",
			DefaultText: "all nodes",
			Destination: &opts.node,
		})
	}
	return &cli.Command{
		Name:  "names",
		Usage: "list and change the host names in the nodes' automatic certificates",
		Subcommands: []*cli.Command{
			{
				Name:      "list",
				Usage:     "list the names of each node",
				UsageText: "tidal certs names list [--cluster NAME]",
				Flags:     append(console.ConnectFlags(), console.OutputFlag()),
				Action:    a.namesList,
			},
			{
				Name:        "add",
				Usage:       "give running nodes another name, such as a load balancer's",
				UsageText:   "tidal certs names add NAME-OR-IP … [--node ID] [--cluster NAME]",
				Description: "The nodes renew their certificates, and refuse no request. A new node gets the names that all others have.",
				Flags:       flags(),
				Action:      a.changeNames(opts, func(names []string) api.NameChange { return api.NameChange{Add: names} }),
			},
			{
				Name:        "remove",
				Usage:       "take a name out of the nodes' certificates",
				UsageText:   "tidal certs names remove NAME-OR-IP … [--node ID] [--cluster NAME]",
				Description: "A node keeps the host of its own address.",
				Flags:       flags(),
				Action:      a.changeNames(opts, func(names []string) api.NameChange { return api.NameChange{Remove: names} }),
			},
		},
	}
}

// nodeNames is an entry in the JSON output of `certs names list`.
type nodeNames struct {
	Node  string   `json:"node"`
	Names []string `json:"names"`
}

func (a *app) namesList(c *cli.Context) error {
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()
	r, err := authority.AutomaticRegistry(c.Context, q.Client)
	if err != nil {
		return err
	}
	all := []nodeNames{}
	rows := [][]string(nil)
	for _, e := range r.Enrolled {
		if node := api.NodeOf(e.Identity); node != "" && e.Key != "" {
			all = append(all, nodeNames{node, e.Names})
			rows = append(rows, []string{node, strings.Join(e.Names, ",")})
		}
	}
	if q.Format == console.FormatJSON {
		return a.WriteJSON(all)
	}
	return a.WriteTable([]string{"NODE", "NAMES"}, rows)
}

// changeNames returns the action of `certs names add` or `certs names remove`. changeOf turns the
// command's arguments into the request.
func (a *app) changeNames(opts *namesOptions, changeOf func(names []string) api.NameChange) cli.ActionFunc {
	return func(c *cli.Context) error {
		names, err := nameArguments(c)
		if err != nil {
			return err
		}
		change := changeOf(names)
		change.Node = opts.node
		if c.IsSet(flagNode) && api.CheckNode(change.Node) != nil {
			return fault.Usagef("%s: %q is not a node id", c.Command.HelpName, change.Node)
		}
		cl, err := a.ConnectToChange(c)
		if err != nil {
			return err
		}
		defer cl.Close()
		r, err := authority.AutomaticRegistry(c.Context, cl)
		if err != nil {
			return err
		}
		for _, name := range change.Remove {
			if !slices.ContainsFunc(r.Enrolled, func(e api.Enrolment) bool { return slices.Contains(e.Names, name) }) {
				return fault.WithHint(fmt.Errorf("no node has the name %s", name), "`tidal certs names list` shows the names")
			}
			a.Notef("warning: clients that connect to %s will reject the new certificates", name)
		}
		down, err := authority.ChangeNames(c.Context, cl, change, console.Timeout(c))
		if err != nil {
			return err
		}
		a.Notef("the nodes serve their new certificates; `tidal certs names list` shows the names")
		if len(down) > 0 {
			a.Notef("these nodes are down, and will follow when they return: %s", strings.Join(down, ", "))
		}
		return nil
	}
}

// nameArguments returns the command's arguments as normalized host names and addresses.
func nameArguments(c *cli.Context) (names []string, _ error) {
	if !c.Args().Present() {
		return nil, fault.WithHint(fault.Usagef("%s: NAME-OR-IP is missing", c.Command.HelpName), "usage: "+c.Command.UsageText)
	}
	for _, text := range c.Args().Slice() {
		name, err := pki.ParseName(text)
		if err != nil {
			return nil, err
		}
		names = append(names, name.String())
	}
	return names, nil
}
