package certs

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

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
	d, rotation, err := authority.EditTrust(c.Context, cl, dir)
	if err != nil {
		return err
	}
	s, err := cl.FreshStatus(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	if err = d.AddIssuer(c.Context, s.Members, node); err != nil {
		return err
	}
	if err = d.Publish(c.Context, rotation); err != nil {
		return err
	}
	return d.Report(c.Context, a, console.Timeout(c))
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
	if _, err = authority.AutomaticRegistry(c.Context, cl); err != nil {
		return err
	}
	impact.WarnOfLastIssuer(c.Context, a, cl, node)
	if err = cl.RetireIssuer(c.Context, node); err != nil {
		return fmt.Errorf("retire the issuer of node %s: %w", node, err)
	}
	a.Notef("node %s signs no more certificates; `tidal certs issuer list` shows when its issuer key is revoked", node)
	authority.WarnOfFewIssuers(c.Context, a, cl)
	return nil
}
