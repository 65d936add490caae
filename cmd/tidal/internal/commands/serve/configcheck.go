package serve

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// checkFlags holds the values of the flags of `tidal config check`.
type checkFlags struct {
	fileOnly bool
}

func (a *app) configCheckCommand() *cli.Command {
	flags := &checkFlags{}
	return &cli.Command{
		Name:      "check",
		Usage:     "check a node's configuration file, or the operator's file",
		UsageText: "tidal config check FILE [--file-only]",
		Description: "Checks the keys and values, the certificates and the format of the data. The environment overrides the file, as for\n" +
			"`tidal serve`. Run it as the node's user to check permissions too. The exit code is 3 if a node could not start.\n" +
			"In an operator's file it checks each cluster's keys, commands, probes and certificates, and contacts no node.",
		Flags: []cli.Flag{&cli.BoolFlag{
			Name:        "file-only",
			Destination: &flags.fileOnly,
			Usage:       "read neither certificates nor data, for the file of another machine",
		}},
		Action: func(c *cli.Context) error { return a.checkConfig(c, flags) },
	}
}

func (a *app) checkConfig(c *cli.Context, flags *checkFlags) error {
	args, err := console.Args(c, "FILE")
	if err != nil {
		return err
	}
	if contexts.IsContexts(args[0]) {
		return a.checkOperatorFile(flags, args[0])
	}

	e, err := a.load(c, config.Sources{File: args[0], Env: a.Env})
	if err != nil {
		return err
	}
	if err = a.checkValues(&e); err != nil {
		return fault.WithHint(err, "`tidal config example` prints a whole file")
	}
	if !flags.fileOnly {
		if err = node.Check(e.Config, a.Version, node.Levels()); err != nil {
			return fault.WithCode(fault.Config, err)
		}
	}

	role := "is a founder of"
	if len(e.Config.JoinURLs()) > 0 {
		role = "joins"
	}
	_, err = fmt.Fprintf(a.Stdout, "%s is valid: node %s %s cluster %s, at %s\n", args[0], e.Config.Node.ID, role, e.Config.Cluster.Name, e.Config.Node.Advertise)
	return err
}
