package certs

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// issueOptions holds the flags of `certs issue node` and `certs issue client`.
type issueOptions struct {
	overwrite    bool
	noCommonName bool
	names        cli.StringSlice
}

func (a *app) issueCommand() *cli.Command {
	opts := &issueOptions{}
	flags := func() []cli.Flag {
		return []cli.Flag{
			authorityFlag(),
			&cli.BoolFlag{
				Name:        "overwrite",
				Usage:       "replace existing keys and certificates",
				Destination: &opts.overwrite,
			},
			lifeFlag("397d"), console.OutputFlag(),
		}
	}
	name := &cli.StringSliceFlag{
		Name:        flagName,
		Usage:       "add `NAME-OR-IP`, such as a load balancer's, to each certificate (may be repeated)",
		Destination: &opts.names,
	}
	noCommonName := &cli.BoolFlag{
		Name:        "no-common-name",
		Usage:       "leave the common name out, as etcd's JSON gateway demands; renewals keep it out",
		Destination: &opts.noCommonName,
	}

	return &cli.Command{
		Name:  "issue",
		Usage: "create keys and certificates with an existing authority",
		Subcommands: []*cli.Command{
			{
				Name:      "node",
				Usage:     "issue node certificates, each for an id with its host names and addresses",
				UsageText: "tidal certs issue node ID[=NAME-OR-IP,…] … [--dir DIR]",
				Flags:     append(flags(), name),
				Action:    a.inAuthority(func(c *cli.Context, dir string) error { return a.issueNode(c, opts, dir) }),
			},
			{
				Name:      "client",
				Usage:     "issue client certificates, each for a name with the role reader, writer or admin",
				UsageText: "tidal certs issue client NAME=ROLE … [--table NAME] [--etcd] [--dir DIR]",
				Description: "In a new cluster, a reader or a writer reaches only the tables that it is granted. --table grants them, and needs\n" +
					"a context of the running cluster. A certificate that is issued earlier gets its tables from `tidal access grant`.",
				Flags:  slices.Concat(flags(), grantFlags(), []cli.Flag{noCommonName}),
				Action: a.inAuthority(func(c *cli.Context, dir string) error { return a.issueClient(c, opts, dir) }),
			},
		},
	}
}

func (a *app) issueNode(c *cli.Context, opts *issueOptions, dir string) error {
	nodes, err := parseNodes(c.Args().Slice())
	if err != nil {
		return err
	}
	for i := range nodes {
		nodes[i].Names = append(nodes[i].Names, opts.names.Value()...)
	}
	return a.issue(c, opts, dir, pki.Plan{Nodes: nodes})
}

func (a *app) issueClient(c *cli.Context, opts *issueOptions, dir string) error {
	clients, err := parseClients(c.Args().Slice())
	if err != nil {
		return err
	}
	for i := range clients {
		clients[i].NoCommonName = opts.noCommonName
	}
	return a.issue(c, opts, dir, pki.Plan{Clients: clients})
}

func (a *app) issue(c *cli.Context, opts *issueOptions, dir string, plan pki.Plan) error {
	if len(plan.Nodes)+len(plan.Clients) == 0 {
		return fault.WithHint(fault.Usagef("%s: no node or client is named", c.Command.HelpName), "usage: "+c.Command.UsageText)
	}
	life, err := lifeOf(c)
	if err != nil {
		return err
	}
	plan.Life = life
	plan.Overwrite = opts.overwrite
	return a.signAndGrant(c, dir, plan, func() error { return a.writeIssued(c, dir, plan) })
}

func (a *app) writeIssued(c *cli.Context, dir string, plan pki.Plan) error {
	r, err := pki.Issue(c.Context, dir, plan, time.Now())
	if err != nil {
		return err
	}
	s, err := a.reportWritten(c, r)
	if err != nil {
		return err
	}
	if s.Answered() && !s.runsOnKubernetes() && console.Format(c) != console.FormatJSON {
		s.noteJoins(s.newcomers(plan.Nodes, plan, r), plan, r.Cluster)
	}
	return nil
}
