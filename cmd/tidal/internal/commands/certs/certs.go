package certs

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal certs`. The result stores the values of its flags, so it may run only once.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "certs",
		Usage: "create, renew, check and rotate the certificates of a cluster",
		Subcommands: []*cli.Command{
			a.autoCommand(),
			a.tokenCommand(),
			a.enrolCommand(),
			a.enrolledCommand(),
			a.issuerCommand(),
			a.namesCommand(),
			a.genCommand(),
			a.caCommand(),
			a.issueCommand(),
			a.csrCommand(),
			a.signCommand(),
			a.renewCommand(),
			a.checkCommand(),
			a.confirmCopyCommand(),
			a.bundleCommand(),
			a.exportCommand(),
			a.reloadCommand(),
			a.revokeCommand(),
			a.revokedCommand(),
			a.rotateCommand(),
		},
	}
}

// clusters returns the way to the operator's clusters, of which the command line may select one.
func (a *app) clusters(c *cli.Context) standing.Clusters {
	return standing.Clusters{Selector: a.Selector(), Selected: func() (contexts.Target, error) { return a.Target(c) }}
}

// dirFlag returns --dir, the directory of certificates.
func dirFlag() cli.Flag {
	return &cli.StringFlag{Name: flagDir, Usage: "`DIR` of the certificates, as created by tidal certs gen"}
}

// authorityFlag returns the --dir flag for commands in which it defaults to the directory of the
// selected context's trust bundle.
func authorityFlag() cli.Flag {
	return &cli.StringFlag{
		Name:        flagDir,
		Usage:       "`DIR` of the authority and the certificates",
		DefaultText: "that of the context's bundle",
	}
}

// inDir wraps an action so that it receives the value of --dir. The command fails if the flag is
// missing.
func inDir(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		dir := c.String(flagDir)
		if dir == "" {
			return fault.WithHint(fault.Usagef("%s: --dir is missing", c.Command.HelpName), "name the directory of certificates, as in --dir certs")
		}
		return action(c, dir)
	}
}

// inClusterDir is like inDir, for a command that talks to a cluster. --dir defaults to the
// directory that holds the context's trust bundle, if that directory has an authority.
func (a *app) inClusterDir(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.IsSet(flagDir) {
			return inDir(action)(c)
		}
		t, err := a.Target(c)
		if err != nil && c.IsSet("cluster") {
			return err // The cluster is the problem, and --dir would not solve it.
		}
		if err == nil && authority.DirectoryOf(t) != "" {
			return action(c, authority.DirectoryOf(t))
		}
		return inDir(action)(c)
	}
}

// inAuthority is like inDir, for a command that works on an authority's files. --dir defaults to
// the directory of the selected context. In that case a note tells the user which cluster and
// directory were chosen.
func (a *app) inAuthority(action func(c *cli.Context, dir string) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		t, err := a.Target(c)
		if err != nil && c.IsSet("cluster") && !c.IsSet(flagDir) {
			return err
		}
		if c.IsSet(flagDir) || err != nil || authority.DirectoryOf(t) == "" {
			return inDir(action)(c)
		}
		a.Notef("cluster %s, with the authority in %s", t, authority.DirectoryOf(t))
		return action(c, authority.DirectoryOf(t))
	}
}

// namesCluster reports whether the command line selects a cluster, for commands that also work
// without one.
func namesCluster(c *cli.Context) bool {
	return c.IsSet(flagCluster) || c.IsSet(flagEndpoint) || c.IsSet(flagCA) || c.IsSet(flagCert) || c.IsSet(flagKey)
}

// lifeFlag returns --cert-ttl, for the commands that sign.
func lifeFlag(preset string) cli.Flag {
	return &cli.StringFlag{
		Name:        flagCertTTL,
		Usage:       "lifetime of the new certificates, a `DURATION` such as 90d or 12h",
		DefaultText: preset,
	}
}

// lifeOf returns the value of --cert-ttl, or 0 if it is not set.
func lifeOf(c *cli.Context) (time.Duration, error) {
	text := c.String(flagCertTTL)
	if text == "" {
		return 0, nil
	}
	d, err := duration.Parse(text)
	if err != nil || d <= 0 {
		return 0, console.BadDuration(c, flagCertTTL, "a duration above 0")
	}
	return d, nil
}

func followTimeoutFlag() cli.Flag {
	return console.TimeoutFlag("time limit for the nodes to follow", authority.FollowTimeout)
}

// yesOnTerminalFlag returns the --yes of a command that calls ConfirmPermanent.
func yesOnTerminalFlag() cli.Flag {
	return &cli.BoolFlag{Name: flagYes, Usage: "skip the confirmation, which is asked for only on a terminal"}
}

// dialogue asks the user of one command for confirmations. It implements revocation.Operator.
type dialogue struct {
	*app

	command *cli.Context
}

// Confirm asks the user to type a word, unless --yes is given.
func (d dialogue) Confirm(change, word string) error { return d.app.Confirm(d.command, change, word) }

// ConfirmPermanent announces a change that cannot be undone, and asks the user to confirm it unless
// --yes is given. It asks only on a terminal, because scripts that were written for earlier
// releases do not pass --yes.
func (d dialogue) ConfirmPermanent(change, word string) error {
	announcement := change + " This cannot be undone."
	if console.IsTerminal(d.Stdin) && !d.command.Bool(flagYes) {
		return d.Confirm(announcement, word)
	}
	d.Notef("%s", announcement)
	return nil
}

// A command reads its flags from its options struct. These flags are also needed by name, to ask
// whether they were given, or because a helper reads them for several commands.
const (
	flagCertTTL       = "cert-ttl"
	flagClient        = "client"
	flagClientsReady  = "clients-ready"
	flagClusterDomain = "cluster-domain"
	flagDir           = "dir"
	flagForce         = "force"
	flagName          = "name"
	flagNamespace     = "namespace"
	flagNode          = "node"
	flagNodes         = "nodes"
	flagPasswordFile  = "password-file"
	flagReason        = "reason"
	flagSerialOnly    = "serial-only"
	flagServer        = "server"
	flagService       = "service"
	flagSoak          = "soak"
	flagTTL           = "ttl"
	flagWildcard      = "wildcard"
	flagYes           = "yes"
)

// These names must match those in console.ConnectFlags and console.TimeoutFlag.
const (
	flagCA       = "ca"
	flagCert     = "cert"
	flagCluster  = "cluster"
	flagEndpoint = "endpoint"
	flagKey      = "key"
	flagTimeout  = "timeout"
)
