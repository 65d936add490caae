package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/pki"
)

func (a *app) csrCommand() *cli.Command {
	return &cli.Command{
		Name:      "csr",
		Usage:     "create a private key and a signing request for tidal certs sign",
		UsageText: "tidal certs csr --dir DIR --cluster NAME (--node ID[=NAME-OR-IP,…] | --client NAME=ROLE)",
		Description: "The key stays on this machine. Copy the request to the machine with the authority, and copy the\n" +
			"certificate and the trust bundle back. An existing key is kept.",
		Flags: append(requestFlags(),
			&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster, as in the nodes' configuration"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace an existing request; the key is kept"},
			shell.OutputFlag(),
		),
		Action: inDir(a.csr),
	}
}

// requestFlags returns the flags that name the subject of a signing request.
func requestFlags() []cli.Flag {
	return []cli.Flag{
		dirFlag(),
		&cli.StringSliceFlag{Name: "node", Usage: "the node's id, host names and addresses, `ID[=NAME-OR-IP,…]`"},
		&cli.StringSliceFlag{Name: "client", Usage: "the client's name and role, `NAME=ROLE`"},
	}
}

// requestPlan reads the flags of requestFlags.
func requestPlan(c *cli.Context) (plan pki.Plan, err error) {
	plan.Cluster, plan.Overwrite = c.String("cluster"), c.Bool("overwrite")
	if plan.Nodes, err = parseNodes(c.StringSlice("node")); err != nil {
		return plan, err
	}
	plan.Clients, err = parseClients(c.StringSlice("client"))
	return plan, err
}

func (a *app) csr(c *cli.Context, dir string) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	plan, err := requestPlan(c)
	if err != nil {
		return err
	}
	if plan.Cluster == "" {
		return shell.WithHint(shell.Usagef("certs csr: --cluster is missing"), "tidal certs csr --dir certs --cluster prod --node a=node-a.example.com")
	}
	r, err := pki.MakeRequest(c.Context, dir, plan, time.Now())
	if err != nil {
		return err
	}
	if err = a.printCerts(r, shell.Format(c)); err == nil && shell.Format(c) != shell.FormatJSON {
		subject := "node"
		if len(plan.Nodes) == 0 {
			subject = "client"
		}
		a.Notef("next: take the request to the machine with the authority, and sign it there; add --dir unless the context finds the authority:\n"+
			"  tidal certs sign %s --%s %s", shell.Quote(r.Files[0].Path), subject, shell.Quote(c.StringSlice(subject)[0]))
	}
	return err
}
