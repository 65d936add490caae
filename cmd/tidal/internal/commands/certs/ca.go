package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
)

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
