package certs

import (
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/grants"
	"tidal/roll/certs/standing"
)

// genOptions holds the flags of `certs gen`.
type genOptions struct {
	dir           string
	cluster       string
	wildcards     cli.StringSlice
	nodes         cli.StringSlice
	names         cli.StringSlice
	clients       cli.StringSlice
	statefulSet   string
	service       string
	namespace     string
	clusterDomain string
	podCount      int
	overwrite     bool
}

func (a *app) genCommand() *cli.Command {
	opts := &genOptions{}
	return &cli.Command{
		Name:  "gen",
		Usage: "create the certificates of a cluster, and a folder that starts each node",
		UsageText: "tidal certs gen --cluster NAME --wildcard '*.DOMAIN' [--node ID[=HOST] …]\n" +
			"tidal certs gen --cluster NAME --node ID[=NAME-OR-IP,…] [--node …]\n" +
			"tidal certs gen --cluster NAME --statefulset S --service SVC --namespace NS --nodes N",
		Description: "Creates an authority, the nodes' certificates and an admin's. Each host gets a folder in DIR/hosts, with its\n" +
			"certificates, its configuration, the systemd units and a script that installs them. The command prints how to copy and start them.\n" +
			"Without --node, the hosts are a, b and c in the wildcard's domain. A --node without a name runs on this machine.\n" +
			"Existing certificates are kept: a second run only adds new nodes and clients, and new nodes join the running cluster.\n" +
			"A node's certificate is also valid for localhost, 127.0.0.1 and ::1.",
		Flags:  genFlags(opts),
		Action: func(c *cli.Context) error { return a.gen(c, opts) },
	}
}

func genFlags(opts *genOptions) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:        flagDir,
			Usage:       "`DIR` for the certificates; created if missing",
			Value:       "certs",
			Destination: &opts.dir,
		},
		&cli.StringFlag{
			Name:        flagCluster,
			Usage:       "`NAME` of the cluster, as in the nodes' configuration",
			Destination: &opts.cluster,
		},
		&cli.StringSliceFlag{
			Name:        flagWildcard,
			Usage:       "create one certificate for all nodes, and for later hosts of a `NAME` such as '*.db.example.com' (may be repeated); its key can impersonate any node",
			Destination: &opts.wildcards,
		},
		&cli.StringSliceFlag{
			Name:        flagNode,
			Usage:       "a node's id, host names and addresses, `ID[=NAME-OR-IP,…]` (may be repeated)",
			Destination: &opts.nodes,
		},
		&cli.StringSliceFlag{
			Name:        flagName,
			Usage:       "add `NAME-OR-IP`, such as a load balancer's, to every node's certificate (may be repeated)",
			Destination: &opts.names,
		},
		&cli.StringSliceFlag{
			Name:        flagClient,
			Usage:       "an additional client, `NAME=ROLE`, with role reader, writer or admin (may be repeated)",
			Destination: &opts.clients,
		},
		&cli.StringFlag{
			Name:        "statefulset",
			Usage:       "create certificates for the pods of StatefulSet `S`, instead of --node",
			Destination: &opts.statefulSet,
		},
		&cli.StringFlag{
			Name:        flagService,
			Usage:       "the StatefulSet's headless service `SVC`",
			Destination: &opts.service,
		},
		&cli.StringFlag{Name: flagNamespace, Usage: "the StatefulSet's namespace `NS`", Destination: &opts.namespace},
		&cli.StringFlag{
			Name:        flagClusterDomain,
			Usage:       "the Kubernetes cluster's `DOMAIN`",
			Value:       "cluster.local",
			Destination: &opts.clusterDomain,
		},
		&cli.IntFlag{Name: flagNodes, Usage: "create certificates for `N` pods", Destination: &opts.podCount},
		&cli.BoolFlag{
			Name:        "overwrite",
			Usage:       "replace the keys and certificates of the named nodes and clients; the authority is kept",
			Destination: &opts.overwrite,
		},
		lifeFlag("397d"),
		console.OutputFlag(),
	}
}

func (a *app) gen(c *cli.Context, opts *genOptions) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	const example = "tidal certs gen --cluster prod --wildcard '*.db.example.com'"
	if opts.dir == "" {
		return fault.WithHint(fault.Usagef("certs gen: --dir is missing"), example)
	}
	if opts.cluster == "" {
		return fault.WithHint(fault.Usagef("certs gen: --cluster is missing"), example)
	}

	plan, err := genPlan(c, opts)
	if err != nil {
		return err
	}
	if !c.IsSet(flagDir) {
		if err = a.refuseSecondAuthority(c, opts); err != nil {
			return err
		}
	}

	report, err := pki.Gen(c.Context, opts.dir, plan, time.Now())
	if err != nil {
		return err
	}
	if plan.SharedLeaf {
		report.Notes = append(report.Notes, "all nodes share one key: whoever reads it on one host can act as any node, and shutting that host out takes a new key on all hosts")
	}

	s, err := a.reportWritten(c, report)
	if err != nil {
		return err
	}
	if err = a.prepareNodes(c, opts, s, standing.Generated{Plan: plan, Report: report, Wildcards: opts.wildcards.Value()}); err != nil {
		return err
	}
	grants.NoteIssued(c.Context, a.clusters(c), report.Dir, plan.Clients)
	return nil
}

// refuseSecondAuthority catches a run in the wrong working directory. It would make another authority for a cluster that has
// one, and the host that was meant to join would found a second cluster of the same name.
func (a *app) refuseSecondAuthority(c *cli.Context, opts *genOptions) error {
	namesake, err := a.Target(c)
	hasAuthorityElsewhere := err == nil && files.Exists(namesake.CA) && !authority.IsIn(opts.dir)
	if !hasAuthorityElsewhere {
		return nil
	}

	itsFolder := "with the folder of its authority"
	if dir := authority.DirectoryOf(namesake); dir != "" {
		itsFolder = shelltext.Quote(dir)
	}
	refusal := fmt.Errorf("cluster %s has certificates already, and ./%s does not hold their authority", opts.cluster, opts.dir)
	return fault.WithHint(fault.WithCode(fault.Refused, refusal),
		"to add to that cluster, add --dir "+itsFolder+"; for a separate cluster of the same name, add --dir "+opts.dir)
}

func genPlan(c *cli.Context, opts *genOptions) (pki.Plan, error) {
	life, err := lifeOf(c)
	if err != nil {
		return pki.Plan{}, err
	}

	plan := pki.Plan{Cluster: opts.cluster, Overwrite: opts.overwrite, Life: life}
	switch set := opts.statefulSet; {
	case set != "" && len(opts.nodes.Value()) > 0:
		return plan, fault.Usagef("certs gen: --node and --statefulset exclude each other")
	case set != "":
		plan.Nodes, err = pki.StatefulSet{
			Name:      set,
			Service:   opts.service,
			Namespace: opts.namespace,
			Domain:    opts.clusterDomain,
			Nodes:     opts.podCount,
		}.Expand()
	default:
		for _, name := range []string{flagService, flagNamespace, flagClusterDomain, flagNodes} {
			if c.IsSet(name) {
				return plan, fault.WithHint(fault.Usagef("certs gen: --%s is for pods, and no --statefulset is given", name), "name nodes with --node, or the StatefulSet with --statefulset")
			}
		}
		plan.Nodes, err = pki.ParseNodes(opts.nodes.Value())
	}
	if err != nil {
		return plan, err
	}

	for _, wildcard := range opts.wildcards.Value() {
		if err = plan.AddWildcard(wildcard); err != nil {
			return plan, err
		}
	}
	for i := range plan.Nodes {
		plan.Nodes[i].Names = append(slices.Clone(plan.Nodes[i].Names), opts.names.Value()...)
	}

	plan.Clients, err = pki.ParseClients(opts.clients.Value())
	return plan, err
}

// prepareNodes prints the steps that start the new nodes, and writes the folders that those steps need.
func (a *app) prepareNodes(c *cli.Context, opts *genOptions, s *standing.Standing, gen standing.Generated) error {
	if set := opts.statefulSet; set != "" {
		a.Notef("next: tidal certs export k8s %s-tls --dir %s --namespace %s | kubectl apply -f -", set, shelltext.Quote(gen.Report.Dir), opts.namespace)
		return nil
	}
	gen.Named, _ = pki.ParseNodes(opts.nodes.Value()) // genPlan has already validated them.
	return s.PrepareGenerated(a.clusters(c), &gen)
}

// caInitOptions holds the flags of `certs ca init`.
type caInitOptions struct {
	cluster string
	allow   cli.StringSlice
	anyName bool
}

func (a *app) caCommand() *cli.Command {
	opts := &caInitOptions{}
	return &cli.Command{
		Name:  "ca",
		Usage: "create a certificate authority",
		Subcommands: []*cli.Command{{
			Name:      "init",
			Usage:     "create an authority and its trust bundle, without issuing certificates",
			UsageText: "tidal certs ca init --dir DIR --cluster NAME [--allow DOMAIN …]",
			Description: "The authority may sign for the cluster's identities, localhost, all addresses, and the\n" +
				"domains of --allow. An existing authority is kept.",
			Flags: []cli.Flag{
				dirFlag(),
				&cli.StringFlag{
					Name:        flagCluster,
					Usage:       "`NAME` of the cluster, as in the nodes' configuration",
					Destination: &opts.cluster,
				},
				&cli.StringSliceFlag{
					Name:        "allow",
					Usage:       "allow signing for a `DOMAIN` with its subdomains (may be repeated)",
					Destination: &opts.allow,
				},
				&cli.BoolFlag{Name: "any-name", Usage: "allow signing for every host name", Destination: &opts.anyName},
				console.OutputFlag(),
			},
			Action: inDir(func(c *cli.Context, dir string) error { return a.caInit(c, opts, dir) }),
		}},
	}
}

func (a *app) caInit(c *cli.Context, opts *caInitOptions, dir string) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	if opts.cluster == "" {
		return fault.WithHint(fault.Usagef("certs ca init: --cluster is missing"), "tidal certs ca init --dir certs --cluster prod --allow example.com")
	}
	r, err := pki.InitCA(c.Context, dir, opts.cluster, pki.Scope{Allow: opts.allow.Value(), AnyName: opts.anyName}, time.Now())
	if err != nil {
		return err
	}
	if err = a.printCerts(r, console.Format(c)); err == nil && console.Format(c) != console.FormatJSON {
		a.Notef("next: issue a certificate for each node:\n  tidal certs issue node ID=HOST --dir %s", shelltext.Quote(dir))
	}
	return err
}
