package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// confirmCopyOptions holds the flags of `certs confirm`.
type confirmCopyOptions struct {
	file    string
	retired bool
}

func (a *app) confirmCopyCommand() *cli.Command {
	opts := &confirmCopyOptions{}
	forTidal := func(c *cli.Context) error {
		if _, err := a.Target(c); err != nil {
			return err
		}
		return fault.WithHint(fault.Usagef("certs confirm: this is only for clusters of other systems"), "a tidal cluster sees its clients: tidal clients list")
	}
	forOther := func(o *otherSystem, c *cli.Context) error { return o.confirmCopy(c, opts) }

	return &cli.Command{
		Name:      "confirm",
		Usage:     "record which certificate a client of another system has",
		UsageText: "tidal certs confirm CLIENT [--file FILE | --retired] [--cluster NAME]",
		Description: "tidal cannot see the clients of a system such as etcd. So certs check and certs renew go by the certificate\n" +
			"that each client was last known to have. Run this once a client uses its new one.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: flagCluster, Usage: "`NAME` of the cluster's context", DefaultText: "TIDAL_CLUSTER, or the current context"},
			authorityFlag(),
			&cli.StringFlag{
				Name:        "file",
				Usage:       "`FILE` with a copy of the client's certificate",
				DefaultText: "the one that tidal last issued to it",
				Destination: &opts.file,
			},
			&cli.BoolFlag{Name: "retired", Usage: "the client no longer exists, so stop watching it", Destination: &opts.retired},
		},
		Action: func(c *cli.Context) error {
			if _, err := console.Args(c, "CLIENT"); err != nil {
				return err
			}
			if opts.retired && opts.file != "" {
				return fault.Usagef("certs confirm: --file and --retired exclude each other")
			}
			return a.bySystem(forTidal, forOther)(c)
		},
	}
}

func (o *otherSystem) confirmCopy(c *cli.Context, opts *confirmCopyOptions) error {
	client := c.Args().First()
	err := o.checkHasAuthority()
	if err != nil {
		return err
	}

	if opts.retired {
		if err = o.system.RemoveCopy(client); err != nil {
			return err
		}
		o.Notef("client %s is no longer watched", client)
		return nil
	}

	wasTracking := o.system.TracksClients()
	entry, err := o.system.ConfirmCopy(client, opts.file)
	if err != nil {
		return err
	}
	o.Notef("client %s has the certificate %s from %q, which expires on %s",
		client, shortSerial(entry.Serial), entry.Issuer, entry.NotAfter.Format(time.DateOnly))
	if entry.State != pki.StateOK {
		o.Notef("warning: that certificate is %s", entry.State)
	}
	if !wasTracking {
		o.Notef("note: from now on, certs renew exits with 10 if a certificate that it watches and cannot renew is about to expire")
	}
	return nil
}
