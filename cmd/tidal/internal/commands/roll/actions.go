package roll

import (
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/rolling"
	"tidal/node/kit/fault"
)

// inSession checks the arguments, opens the selected cluster, and calls work with it. args describes
// the arguments that the command takes.
func (a *app) inSession(c *cli.Context, work func(*rolling.Session) error, args ...string) error {
	if _, err := console.Args(c, args...); err != nil {
		return err
	}
	a.FitToTerminal(c)
	target, err := a.Target(c)
	if err != nil {
		return err
	}

	session, err := rolling.Open(&a.App, target, rolling.Invocation{
		Command: c.Command.HelpName,
		Format:  console.Format(c),
		Verbose: c.Bool(flagVerbose),
		Confirm: func(what, word string) error { return a.Confirm(c, what, word) },
	})
	if err != nil {
		return err
	}
	defer session.Close()
	return work(session)
}

func (a *app) start(c *cli.Context, flags *rollFlags) error {
	switch {
	case flags.dryRun && c.IsSet(flagPlan):
		return fault.Usagef("roll: --dry-run and --plan exclude each other")
	case flags.dryRun:
		return a.plan(c, flags)
	case c.IsSet(flagOut):
		return fault.Usagef("roll: --out needs --dry-run")
	}
	if err := refusePlanFlags(c, flags); err != nil {
		return err
	}

	return a.inSession(c, func(session *rolling.Session) error {
		return session.Start(c.Context, requestOf(c, flags), flags.planFile)
	})
}

func (a *app) plan(c *cli.Context, flags *rollFlags) error {
	return a.inSession(c, func(session *rolling.Session) error {
		return session.Preview(c.Context, requestOf(c, flags), flags.outFile)
	})
}

func (a *app) rollback(c *cli.Context, flags *rollFlags) error {
	for _, name := range []string{flagBinary, flagUpgradeTo} {
		if c.IsSet(name) {
			return fault.Usagef("%s takes no --%s: each node has kept its previous binary", c.Command.HelpName, name)
		}
	}

	return a.inSession(c, func(session *rolling.Session) error {
		if flags.dryRun {
			return session.PreviewRollback(c.Context, requestOf(c, flags), flags.outFile)
		}
		return session.Rollback(c.Context, requestOf(c, flags))
	})
}

func (a *app) stage(c *cli.Context, flags *stageFlags) error {
	if flags.binary == "" {
		return fault.WithHint(fault.Usagef("%s: --binary is missing", c.Command.HelpName), "tidal roll stage --binary FILE")
	}
	binary, err := rolling.ReadBinary(c.Context, flags.binary)
	if err != nil {
		return err
	}

	return a.inSession(c, func(session *rolling.Session) error { return session.Stage(c.Context, binary) })
}

func (a *app) resume(c *cli.Context, flags *resumeFlags) error {
	options := rolling.ResumeOptions{Force: flags.force, AcceptLoss: flags.acceptLoss}
	return a.inSession(c, func(session *rolling.Session) error { return session.Resume(c.Context, options) })
}

func (a *app) unlock(c *cli.Context, flags *unlockFlags) error {
	return a.inSession(c, func(session *rolling.Session) error { return session.Unlock(c.Context, flags.reason) })
}

func (a *app) show(c *cli.Context) error {
	return a.inSession(c, func(session *rolling.Session) error {
		text := c.Args().First()
		if text == "" {
			return session.ShowNewest(c.Context)
		}
		id, err := strconv.ParseUint(text, 10, 64)
		if err != nil || id == 0 {
			return fault.WithHint(fault.Usagef("roll show: %q is not a roll id", text), "`tidal roll history` lists them")
		}
		return session.Show(c.Context, id)
	}, "[ID]")
}

func (a *app) pause(c *cli.Context) error {
	return a.inSession(c, func(session *rolling.Session) error { return session.Pause(c.Context) })
}

func (a *app) abort(c *cli.Context) error {
	if c.Bool("accept-loss") {
		return a.inSession(c, func(session *rolling.Session) error { return session.AbortAndAcceptLosses(c.Context) })
	}
	return a.inSession(c, func(session *rolling.Session) error { return session.Abort(c.Context) })
}

func (a *app) status(c *cli.Context) error {
	return a.inSession(c, func(session *rolling.Session) error { return session.ShowNewest(c.Context) })
}

func (a *app) watch(c *cli.Context) error {
	return a.inSession(c, func(session *rolling.Session) error { return session.Watch(c.Context) })
}

func (a *app) history(c *cli.Context) error {
	return a.inSession(c, func(session *rolling.Session) error { return session.History(c.Context) })
}
