package certs

import (
	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/certs/authority"
)

// autoOptions holds the flags of `certs auto on`.
type autoOptions struct {
	issuers cli.StringSlice
}

func followTimeoutFlag() cli.Flag {
	return console.TimeoutFlag("time limit for the nodes to follow", authority.FollowTimeout)
}

func (a *app) autoCommand() *cli.Command {
	opts := &autoOptions{}
	return &cli.Command{
		Name:  "auto",
		Usage: "let a cluster issue and renew its certificates",
		Subcommands: []*cli.Command{{
			Name:      "on",
			Usage:     "change a running cluster from files to automatic certificates, permanently",
			UsageText: "tidal certs auto on [--dir DIR] [--cluster NAME] [--cert-ttl 30d] [--issuer NODE]",
			Description: "This cannot be undone: no command returns a cluster to certificates in files.\n\n" +
				"Some nodes create issuer keys, which the root in DIR certifies. Each node keeps its key and its names, and renews its\n" +
				"certificate by itself from then on. No request is refused, and clients with files keep working. Run it again to change\n" +
				"the lifetime, or to publish a changed bundle.crt.",
			Flags: append(console.ConnectFlags(), authorityFlag(), lifeFlag("30d, or as before"), followTimeoutFlag(), yesOnTerminalFlag(),
				&cli.StringSliceFlag{
					Name:        "issuer",
					Usage:       "make `NODE` an issuer (may be repeated)",
					DefaultText: "the voters of the metadata",
					Destination: &opts.issuers,
				}),
			Action: a.inClusterDir(func(c *cli.Context, dir string) error { return a.autoOn(c, opts, dir) }),
		}},
	}
}

func (a *app) autoOn(c *cli.Context, opts *autoOptions, dir string) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	life, err := lifeOf(c)
	if err != nil {
		return err
	}

	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	registry, err := authority.ReadRegistry(c.Context, cl)
	if err == nil && registry.Trust == nil {
		err = a.confirmPermanent(c, "The nodes will sign and renew certificates by themselves, and new nodes will need tokens.", "automatic")
	}
	if err != nil {
		return err
	}

	if err = authority.MakeAutomatic(c.Context, a, cl, dir, authority.Conversion{Life: life, Issuers: opts.issuers.Value(), Timeout: console.Timeout(c)}); err != nil {
		return err
	}
	a.noteStanding(c, a.clusterOf(c, dir), dir, (*standing).noteRisky)
	a.Notef("clients with files keep them until they expire; `tidal certs token client NAME=ROLE` gives one a certificate that renews itself")
	return nil
}
