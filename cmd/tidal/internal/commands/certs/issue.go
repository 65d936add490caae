package certs

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/grants"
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
	nodes, err := pki.ParseNodes(c.Args().Slice())
	if err != nil {
		return err
	}
	for i := range nodes {
		nodes[i].Names = append(nodes[i].Names, opts.names.Value()...)
	}
	return a.issue(c, opts, dir, pki.Plan{Nodes: nodes})
}

func (a *app) issueClient(c *cli.Context, opts *issueOptions, dir string) error {
	clients, err := pki.ParseClients(c.Args().Slice())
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
	return s.PrepareIssued(plan, r)
}

// requestOptions holds the flags of `certs csr` and `certs sign`. Only the former has --cluster.
type requestOptions struct {
	cluster   string
	overwrite bool
	nodes     cli.StringSlice
	clients   cli.StringSlice
}

func (a *app) csrCommand() *cli.Command {
	opts := &requestOptions{}
	return &cli.Command{
		Name:      "csr",
		Usage:     "create a private key and a signing request for tidal certs sign",
		UsageText: "tidal certs csr --dir DIR --cluster NAME (--node ID[=NAME-OR-IP,…] | --client NAME=ROLE)",
		Description: "The key stays on this machine. Copy the request to the machine with the authority, and copy the\n" +
			"certificate and the trust bundle back. An existing key is kept.",
		Flags: append(requestFlags(opts),
			&cli.StringFlag{
				Name:        flagCluster,
				Usage:       "`NAME` of the cluster, as in the nodes' configuration",
				Destination: &opts.cluster,
			},
			&cli.BoolFlag{
				Name:        "overwrite",
				Usage:       "replace an existing request; the key is kept",
				Destination: &opts.overwrite,
			},
			console.OutputFlag(),
		),
		Action: inDir(func(c *cli.Context, dir string) error { return a.csr(c, opts, dir) }),
	}
}

// requestFlags returns the flags that name the subject of a signing request.
func requestFlags(opts *requestOptions) []cli.Flag {
	return []cli.Flag{
		dirFlag(),
		&cli.StringSliceFlag{
			Name:        flagNode,
			Usage:       "the node's id, host names and addresses, `ID[=NAME-OR-IP,…]`",
			Destination: &opts.nodes,
		},
		&cli.StringSliceFlag{
			Name:        flagClient,
			Usage:       "the client's name and role, `NAME=ROLE`",
			Destination: &opts.clients,
		},
	}
}

// requestPlan reads the flags of requestFlags.
func requestPlan(opts *requestOptions) (plan pki.Plan, err error) {
	plan.Cluster = opts.cluster
	plan.Overwrite = opts.overwrite
	if plan.Nodes, err = pki.ParseNodes(opts.nodes.Value()); err != nil {
		return plan, err
	}
	plan.Clients, err = pki.ParseClients(opts.clients.Value())
	return plan, err
}

func (a *app) csr(c *cli.Context, opts *requestOptions, dir string) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	plan, err := requestPlan(opts)
	if err != nil {
		return err
	}
	if plan.Cluster == "" {
		return fault.WithHint(fault.Usagef("certs csr: --cluster is missing"), "tidal certs csr --dir certs --cluster prod --node a=node-a.example.com")
	}

	r, err := pki.MakeRequest(c.Context, dir, plan, time.Now())
	if err != nil {
		return err
	}

	if err = a.printCerts(r, console.Format(c)); err == nil && console.Format(c) != console.FormatJSON {
		subject := flagNode
		values := opts.nodes.Value()
		if len(plan.Nodes) == 0 {
			subject = flagClient
			values = opts.clients.Value()
		}
		a.Notef("next: take the request to the machine with the authority, and sign it there; add --dir unless the context finds the authority:\n"+
			"  tidal certs sign %s --%s %s", shelltext.Quote(r.Files[0].Path), subject, shelltext.Quote(values[0]))
	}
	return err
}

func (a *app) signCommand() *cli.Command {
	opts := &requestOptions{}
	return &cli.Command{
		Name:      "sign",
		Usage:     "sign a request from tidal certs csr",
		UsageText: "tidal certs sign FILE.csr [--dir DIR] (--node ID[=NAME-OR-IP,…] | --client NAME=ROLE [--table NAME] [--etcd])",
		Description: "The identity comes from --node or --client, not from the request. The requested names are checked, and\n" +
			"limited to those of --node if it lists any. All other contents of the request are ignored.",
		Flags: append(slices.Concat(requestFlags(opts), grantFlags()),
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing certificate", Destination: &opts.overwrite},
			lifeFlag("397d"), console.OutputFlag(),
		),
		Action: a.inAuthority(func(c *cli.Context, dir string) error { return a.sign(c, opts, dir) }),
	}
}

func (a *app) sign(c *cli.Context, opts *requestOptions, dir string) error {
	args, err := console.Args(c, "FILE.csr")
	if err != nil {
		return err
	}
	plan, err := requestPlan(opts)
	if err != nil {
		return err
	}
	if plan.Life, err = lifeOf(c); err != nil {
		return err
	}
	return a.signAndGrant(c, dir, plan, func() error { return a.writeSigned(c, dir, args[0], plan) })
}

func (a *app) writeSigned(c *cli.Context, dir, requestFile string, plan pki.Plan) error {
	r, err := pki.SignRequest(c.Context, dir, requestFile, plan, time.Now())
	if err != nil {
		return err
	}
	s, err := a.reportWritten(c, r)
	last := r.Files[len(r.Files)-1]
	if err == nil && console.Format(c) != console.FormatJSON && !s.ReplacesAnother(&last) {
		a.Notef("next: take %s and bundle.crt to its machine, beside the key", last.Path)
	}
	return err
}

// grantFlags returns the flags that name the tables of a new client.
func grantFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "table", Usage: "grant the client its role on the table `NAME` (may be repeated), or '*' for all tables"},
		&cli.BoolFlag{Name: "etcd", Usage: "send the client's etcd calls to that table"},
	}
}

// grantOf returns the grant that --table asks for. Without that flag, the grant has no tables. The
// grant's role is only a placeholder, which is later replaced with the client's role.
func grantOf(c *cli.Context) (api.AccessGrant, error) {
	grant := api.AccessGrant{Tables: c.StringSlice("table"), Role: api.RoleReader.String(), Etcd: c.Bool("etcd")}
	switch {
	case len(grant.Tables) > 0:
		return grant, fault.WithCode(fault.Usage, grant.Check())
	case grant.Etcd:
		return grant, fault.Usagef("%s: --etcd needs --table", c.Command.HelpName)
	}
	return grant, nil
}

// signAndGrant runs sign, which writes the certificates of a plan, and gives the plan's clients the tables of --table.
func (a *app) signAndGrant(c *cli.Context, dir string, plan pki.Plan, sign func() error) error {
	grant, err := grantOf(c)
	if err != nil {
		return err
	}
	if len(grant.Tables) == 0 {
		if err = sign(); err == nil {
			grants.NoteIssued(c.Context, a.clusters(c), dir, plan.Clients)
		}
		return err
	}

	isAdmin := func(holder pki.Client) bool { return holder.Role == api.RoleAdmin.String() }
	if len(plan.Clients) == 0 || slices.ContainsFunc(plan.Clients, isAdmin) {
		return fault.Usagef("%s: --table is for readers and writers; an admin reaches every table, and a node none", c.Command.HelpName)
	}
	return grants.SignAndGrant(c.Context, a.clusters(c), dir, plan.Clients, grant, sign)
}
