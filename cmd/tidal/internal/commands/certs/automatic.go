package certs

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/enrolment"
	"tidal/roll/certs/revocation"
	"tidal/roll/certs/standing"
)

// autoOptions holds the flags of `certs auto on`.
type autoOptions struct {
	issuers cli.StringSlice
}

func (a *app) autoCommand() *cli.Command {
	opts := &autoOptions{}
	return &cli.Command{
		Name:  "auto",
		Usage: "let a cluster issue and renew its certificates",
		Subcommands: []*cli.Command{{
			Name:      "on",
			Usage:     "change a running cluster from files to automatic certificates, permanently",
			UsageText: "tidal certs auto on [--dir DIR] [--cluster NAME] [--cert-ttl 30d] [--issuer NODE]",
			Description: "This cannot be undone: no command returns a cluster to certificates in files.\n\n" +
				"Some nodes create issuer keys, which the root in DIR certifies. Each node keeps its key and its names, and renews its\n" +
				"certificate by itself from then on. No request is refused, and clients with files keep working. Run it again to change\n" +
				"the lifetime, or to publish a changed bundle.crt.",
			Flags: append(console.ConnectFlags(), authorityFlag(), lifeFlag("30d, or as before"), followTimeoutFlag(), yesOnTerminalFlag(),
				&cli.StringSliceFlag{
					Name:        "issuer",
					Usage:       "make `NODE` an issuer (may be repeated)",
					DefaultText: "the voters of the metadata",
					Destination: &opts.issuers,
				}),
			Action: a.inClusterDir(func(c *cli.Context, dir string) error { return a.autoOn(c, opts, dir) }),
		}},
	}
}

func (a *app) autoOn(c *cli.Context, opts *autoOptions, dir string) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	life, err := lifeOf(c)
	if err != nil {
		return err
	}

	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	registry, err := authority.ReadRegistry(c.Context, cl)
	if err == nil && registry.Trust == nil {
		err = dialogue{a, c}.ConfirmPermanent("The nodes will sign and renew certificates by themselves, and new nodes will need tokens.", "automatic")
	}
	if err != nil {
		return err
	}

	if err = authority.MakeAutomatic(c.Context, a, cl, dir, authority.Conversion{Life: life, Issuers: opts.issuers.Value(), Timeout: console.Timeout(c)}); err != nil {
		return err
	}
	standing.Note(c.Context, a, a.clusters(c).Of(dir), dir, (*standing.Standing).NoteRisky)
	a.Notef("clients with files keep them until they expire; `tidal certs token client NAME=ROLE` gives one a certificate that renews itself")
	return nil
}

// issuerRemoveOptions holds the flags of `certs issuer remove`.
type issuerRemoveOptions struct {
	compromised bool
}

func (a *app) issuerCommand() *cli.Command {
	opts := &issuerRemoveOptions{}
	return &cli.Command{
		Name:  "issuer",
		Usage: "list and change the nodes that sign automatic certificates",
		Subcommands: []*cli.Command{
			{
				Name:      "list",
				Usage:     "list the issuers",
				UsageText: "tidal certs issuer list [--cluster NAME]",
				Flags:     append(console.ConnectFlags(), console.OutputFlag()),
				Action:    a.issuerList,
			},
			{
				Name:      "add",
				Usage:     "let a node sign certificates",
				UsageText: "tidal certs issuer add NODE [--dir DIR] [--cluster NAME]",
				Description: "The node creates an issuer key, and the root in DIR certifies it. The key never leaves the node.\n" +
					"DIR defaults to the directory of the context's bundle.",
				Flags:  append(console.ConnectFlags(), authorityFlag(), followTimeoutFlag()),
				Action: a.inClusterDir(a.issuerAdd),
			},
			{
				Name:      "remove",
				Usage:     "stop a node from signing certificates",
				UsageText: "tidal certs issuer remove NODE [--cluster NAME] [--compromised [--dir DIR] [--yes]]",
				Description: "The node deletes its issuer key, and all nodes and clients renew elsewhere. The key is revoked when its last\n" +
					"certificate has expired. --compromised revokes it at once, together with the node's own key, which cuts the node off.",
				Flags: append(console.ConnectFlags(), authorityFlag(),
					&cli.BoolFlag{
						Name:        "compromised",
						Usage:       "the node's disk was stolen or read",
						Destination: &opts.compromised,
					},
					&cli.BoolFlag{Name: flagYes, Usage: "skip the confirmation of --compromised"}),
				Action: func(c *cli.Context) error { return a.issuerRemove(c, opts) },
			},
		},
	}
}

func (a *app) issuerList(c *cli.Context) error {
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()
	r, err := authority.AutomaticRegistry(c.Context, q.Client)
	if err != nil {
		return err
	}
	if q.Format == console.FormatJSON {
		return a.WriteJSON(r.Issuers)
	}
	var rows [][]string
	for _, i := range r.Issuers {
		rows = append(rows, []string{i.Node, i.State, fmt.Sprintf("%.16s", i.Key), phrase.TimeText(i.RevokeAt)})
	}
	return a.WriteTable([]string{"NODE", "STATE", "KEY", "REVOKED AT"}, rows)
}

// connectForNode reads the argument NODE and connects to the cluster.
func (a *app) connectForNode(c *cli.Context) (string, *client.Client, error) {
	args, err := console.Args(c, "NODE")
	if err != nil {
		return "", nil, err
	}
	if api.CheckNode(args[0]) != nil {
		return "", nil, fault.Usagef("%s: %q is not a node id", c.Command.HelpName, args[0])
	}
	cl, err := a.ConnectToChange(c)
	return args[0], cl, err
}

func (a *app) issuerAdd(c *cli.Context, dir string) error {
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	return authority.AddIssuer(c.Context, a, cl, dir, node, console.Timeout(c))
}

func (a *app) issuerRemove(c *cli.Context, opts *issuerRemoveOptions) error {
	if opts.compromised {
		return a.inClusterDir(a.issuerRevoke)(c)
	}
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	return revocation.RetireIssuer(c.Context, a, cl, node)
}

// issuerRevoke implements `certs issuer remove --compromised`.
func (a *app) issuerRevoke(c *cli.Context, dir string) error {
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	return revocation.OfCompromisedNode(c.Context, dialogue{a, c}, cl, dir, node)
}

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
		return enrolment.ChangeNames(c.Context, a, cl, change, console.Timeout(c))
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
