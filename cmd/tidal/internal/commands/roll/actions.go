package roll

import (
	"context"
	"errors"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/certs/delivery"
	"tidal/roll/operate"
)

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

	return a.inSession(c, func(s *session) error {
		return s.Start(c.Context, requestOf(c, flags), flags.planFile)
	})
}

func (a *app) plan(c *cli.Context, flags *rollFlags) error {
	return a.inSession(c, func(s *session) error {
		return s.Preview(c.Context, requestOf(c, flags), flags.outFile)
	})
}

func (a *app) rollback(c *cli.Context, flags *rollFlags) error {
	for _, name := range []string{flagBinary, flagUpgradeTo} {
		if c.IsSet(name) {
			return fault.Usagef("%s takes no --%s: each node has kept its previous binary", c.Command.HelpName, name)
		}
	}

	return a.inSession(c, func(s *session) error {
		if flags.dryRun {
			return s.PreviewRollback(c.Context, requestOf(c, flags), flags.outFile)
		}
		return s.Rollback(c.Context, requestOf(c, flags))
	})
}

func (a *app) stage(c *cli.Context, flags *stageFlags) error {
	if flags.binary == "" {
		return fault.WithHint(fault.Usagef("%s: --binary is missing", c.Command.HelpName), "tidal roll stage --binary FILE")
	}
	binary, err := operate.ReadBinary(c.Context, flags.binary)
	if err != nil {
		return err
	}

	return a.inSession(c, func(s *session) error {
		staged, stageErr := s.Stage(c.Context, binary)
		if stageErr != nil {
			return stageErr
		}
		return s.printStaged(staged)
	})
}

func (a *app) resume(c *cli.Context, flags *resumeFlags) error {
	options := operate.ResumeOptions{Force: flags.force, AcceptLoss: flags.acceptLoss}
	return a.inSession(c, func(s *session) error {
		finished, err := s.Resume(c.Context, options)
		if err != nil {
			return err
		}
		return delivery.FinishResumedRoll(c.Context, s.Session, finished)
	})
}

func (a *app) unlock(c *cli.Context, flags *unlockFlags) error {
	return a.inSession(c, func(s *session) error {
		ended, err := s.Unlock(c.Context, flags.reason)
		if ended == nil {
			return err
		}
		return errors.Join(err, s.printRolls([]api.Roll{*ended}))
	})
}

func (a *app) show(c *cli.Context) error {
	return a.inSession(c, func(s *session) error {
		text := c.Args().First()
		if text == "" {
			return s.printRoll(c.Context, 0)
		}
		id, err := strconv.ParseUint(text, 10, 64)
		if err != nil || id == 0 {
			return fault.WithHint(fault.Usagef("roll show: %q is not a roll id", text), "`tidal roll history` lists them")
		}
		return s.printRoll(c.Context, id)
	}, "[ID]")
}

func (a *app) pause(c *cli.Context) error {
	return a.inSession(c, func(s *session) error {
		asked, err := s.Pause(c.Context)
		if asked == nil {
			return err
		}
		return errors.Join(s.printRolls([]api.Roll{*asked}), err)
	})
}

func (a *app) abort(c *cli.Context) error {
	if c.Bool("accept-loss") {
		return a.inSession(c, func(s *session) error { return s.AbortAndAcceptLosses(c.Context, s.abort) })
	}
	return a.inSession(c, func(s *session) error { return s.abort(c.Context) })
}

func (w *session) abort(ctx context.Context) error {
	ended, err := w.Abort(ctx)
	if err != nil {
		return err
	}

	printErr := w.printRolls([]api.Roll{*ended})
	deliveryErr := delivery.AbandonAbortedRoll(ctx, w.Session, ended)
	return errors.Join(printErr, deliveryErr, w.CheckAborted(ctx, ended))
}

func (a *app) status(c *cli.Context) error {
	return a.inSession(c, func(s *session) error { return s.printRoll(c.Context, 0) })
}

func (a *app) watch(c *cli.Context) error {
	return a.inSession(c, func(s *session) error { return s.watch(c.Context) })
}

func (a *app) history(c *cli.Context) error {
	return a.inSession(c, func(s *session) error { return s.printHistory(c.Context) })
}
