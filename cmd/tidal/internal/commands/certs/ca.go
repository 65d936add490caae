package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/pki"
)

func (a *app) caCommand() *cli.Command {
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
				&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster, as in the nodes' configuration"},
				&cli.StringSliceFlag{Name: "allow", Usage: "allow signing for a `DOMAIN` with its subdomains (may be repeated)"},
				&cli.BoolFlag{Name: "any-name", Usage: "allow signing for every host name"},
				shell.OutputFlag(),
			},
			Action: inDir(a.caInit),
		}},
	}
}

func (a *app) caInit(c *cli.Context, dir string) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	if c.String("cluster") == "" {
		return shell.WithHint(shell.Usagef("certs ca init: --cluster is missing"), "tidal certs ca init --dir certs --cluster prod --allow example.com")
	}
	r, err := pki.InitCA(c.Context, dir, c.String("cluster"), pki.Scope{Allow: c.StringSlice("allow"), AnyName: c.Bool("any-name")}, time.Now())
	if err != nil {
		return err
	}
	if err = a.printCerts(r, shell.Format(c)); err == nil && shell.Format(c) != shell.FormatJSON {
		a.Notef("next: issue a certificate for each node:\n  tidal certs issue node ID=HOST --dir %s", shell.Quote(dir))
	}
	return err
}
