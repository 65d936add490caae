package certs

import (
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// genOptions holds the flags of `certs gen`.
type genOptions struct {
	dir           string
	cluster       string
	wildcard      string
	nodes         cli.StringSlice
	names         cli.StringSlice
	clients       cli.StringSlice
	statefulSet   string
	service       string
	namespace     string
	clusterDomain string
	podCount      int
	sharedLeaf    bool
	overwrite     bool
}

func (a *app) genCommand() *cli.Command {
	opts := &genOptions{}
	return &cli.Command{
		Name:  "gen",
		Usage: "create an authority, a certificate for each node, and an admin certificate",
		UsageText: "tidal certs gen --cluster NAME --wildcard '*.DOMAIN' [--node ID[=HOST] …]\n" +
			"tidal certs gen --cluster NAME --node ID[=NAME-OR-IP,…] [--node …]\n" +
			"tidal certs gen --cluster NAME --statefulset S --service SVC --namespace NS --nodes N",
		Description: "Prints the commands that start the cluster, or that change a running one. A --node without a name runs on this machine.\n" +
			"Existing files are kept: a second run only adds the certificates of new nodes and clients.\n" +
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
		&cli.StringFlag{
			Name:        flagWildcard,
			Usage:       "create one certificate for all present and later hosts of a `NAME` such as '*.db.example.com'; its key can impersonate any node",
			Destination: &opts.wildcard,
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
			Name:        "shared-leaf",
			Usage:       "create one certificate for all nodes; its key can impersonate any node",
			Destination: &opts.sharedLeaf,
		},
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
	const example = "tidal certs gen --dir certs --cluster prod --node a=node-a.example.com --node b=… --node c=…"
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
	if console.Format(c) != console.FormatJSON {
		a.noteNextSteps(c, opts, s, plan, report)
	}
	a.noteAccessOfIssued(c, report.Dir, plan.Clients)
	return nil
}

func genPlan(c *cli.Context, opts *genOptions) (pki.Plan, error) {
	life, err := lifeOf(c)
	if err != nil {
		return pki.Plan{}, err
	}

	plan := pki.Plan{Cluster: opts.cluster, Overwrite: opts.overwrite, Life: life, SharedLeaf: opts.sharedLeaf}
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
		plan.Nodes, err = parseNodes(opts.nodes.Value())
	}
	if err != nil {
		return plan, err
	}

	if c.IsSet(flagWildcard) {
		if err = addWildcard(&plan, opts.wildcard); err != nil {
			return plan, err
		}
	}
	for i := range plan.Nodes {
		plan.Nodes[i].Names = append(slices.Clone(plan.Nodes[i].Names), opts.names.Value()...)
	}

	plan.Clients, err = parseClients(opts.clients.Value())
	return plan, err
}

// addWildcard changes plan so that all nodes share one certificate, and adds wildcard to that
// certificate's names.
func addWildcard(plan *pki.Plan, wildcard string) error {
	if !strings.HasPrefix(wildcard, "*.") {
		return fault.WithHint(fault.Usagef("certs gen: the wildcard %q does not begin with *.", wildcard), "write it in quotes, as in --wildcard '*.db.example.com'")
	}
	pattern, err := pki.ParseName(wildcard)
	if err != nil {
		return err
	}
	if len(plan.Nodes) == 0 {
		plan.Nodes = []pki.Node{{ID: "any"}} // a placeholder, since a shared certificate names no node
	}
	plan.SharedLeaf = true
	for i, n := range plan.Nodes {
		// Drop the names that the wildcard covers, so that an existing certificate need not list them.
		others := slices.DeleteFunc(slices.Clone(n.Names), func(text string) bool {
			name, err := pki.ParseName(text)
			_, domain, _ := strings.Cut(name.DNS, ".")
			return err == nil && "*."+domain == pattern.DNS
		})
		plan.Nodes[i].Names = append(others, wildcard)
	}
	return nil
}

// parseClients reads clients of the form NAME=ROLE.
func parseClients(words []string) ([]pki.Client, error) {
	var clients []pki.Client
	for _, s := range words {
		name, role, ok := strings.Cut(s, "=")
		if !ok {
			return nil, fault.WithHint(fault.Usagef("client %s has no role", s), "write it as "+s+"=writer; the roles are "+strings.Join(pki.Roles(), ", "))
		}
		clients = append(clients, pki.Client{Name: name, Role: role})
	}
	return clients, nil
}

// parseNodes reads nodes of the form ID[=NAME-OR-IP,…].
func parseNodes(flags []string) ([]pki.Node, error) {
	var nodes []pki.Node
	for _, s := range flags {
		id, names, ok := strings.Cut(s, "=")
		n := pki.Node{ID: id}
		if ok {
			if names == "" {
				return nil, fault.WithHint(fault.Usagef("node %s has no name or address after the =", s), "write "+id+"=NAME-OR-IP, or "+id+" for this machine alone")
			}
			n.Names = strings.Split(names, ",")
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}
