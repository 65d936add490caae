package certs

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/pki"
)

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
	if err == nil && console.Format(c) != console.FormatJSON && !s.replacesAnother(&last) {
		a.Notef("next: take %s and bundle.crt to its machine, beside the key", last.Path)
	}
	return err
}
