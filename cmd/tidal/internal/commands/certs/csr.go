package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
)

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
	if plan.Nodes, err = parseNodes(opts.nodes.Value()); err != nil {
		return plan, err
	}
	plan.Clients, err = parseClients(opts.clients.Value())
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
