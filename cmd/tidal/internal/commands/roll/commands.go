package roll

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/certs/delivery"
	"tidal/roll/operate"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal roll`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	flags := &rollFlags{}
	return &cli.Command{
		Name:      "roll",
		Usage:     "restart or upgrade the nodes one by one, and report the effect on clients",
		UsageText: "tidal roll [--yes] [--only NODE] [--settle 10s] [-o json]\ntidal roll --dry-run [--out FILE]\ntidal roll --plan FILE",
		Description: "Before each node, the roll checks that every table keeps its quorum. Afterwards it waits until the node\n" +
			"has caught up and stays ready. On a problem it pauses with exit code 8, and touches no further\n" +
			"node. The final report shows refused requests and latencies.\n" +
			"Ctrl-C pauses at the next safe point; a second Ctrl-C exits at once.",
		Flags: append(slices.Concat(startFlags(flags), upgradeFlags(flags)),
			&cli.StringFlag{
				Name:        flagOut,
				Destination: &flags.outFile,
				Usage:       "with --dry-run, write the plan to `FILE` too",
			},
			&cli.StringFlag{
				Name:        flagPlan,
				Destination: &flags.planFile,
				Usage:       "run the plan in `FILE` with its saved flags; refused if the cluster has changed",
			}),
		Action: func(c *cli.Context) error { return a.start(c, flags) },
		Subcommands: []*cli.Command{
			{Name: "status", Usage: "show the progress of the newest roll", Flags: commonFlags(), Action: a.status},
			{
				Name:        "watch",
				Usage:       "follow the newest roll until it ends",
				Flags:       commonFlags(),
				Action:      a.watch,
				Description: "The exit code is 0 if the roll is done, 8 if it is paused, and 11 if it was aborted.",
			},
			{
				Name:   "pause",
				Usage:  "pause the running roll at the next safe point",
				Flags:  commonFlags(),
				Action: a.pause,
			},
			a.resumeCommand(),
			a.abortCommand(),
			a.rollbackCommand(),
			a.stageCommand(),
			{Name: "history", Usage: "list the last rolls", Flags: commonFlags(), Action: a.history},
			{
				Name:      "show",
				Usage:     "show a roll's plan, journal and report",
				UsageText: "tidal roll show [ID]",
				Flags:     commonFlags(),
				Action:    a.show,
			},
		},
	}
}

func (a *app) resumeCommand() *cli.Command {
	flags := &resumeFlags{}
	return &cli.Command{
		Name:  "resume",
		Usage: "continue a roll that is paused, or whose operator is gone",
		Flags: append(commonFlags(), verboseFlag(),
			&cli.BoolFlag{
				Name:        "force",
				Destination: &flags.force,
				Usage:       "take the roll over even from an operator that is still running",
			},
			&cli.BoolFlag{
				Name:        "accept-loss",
				Destination: &flags.acceptLoss,
				Usage:       "accept the loss for which the roll has paused, also on the remaining nodes",
			}),
		Action: func(c *cli.Context) error { return a.resume(c, flags) },
	}
}

func (a *app) rollbackCommand() *cli.Command {
	flags := &rollFlags{}
	return &cli.Command{
		Name:  "rollback",
		Usage: "roll the nodes back to the binary that they ran before the last --binary",
		Flags: startFlags(flags),
		Description: "Rolls each node to its own former binary, which it has kept. It also ends a paused roll, and works while nodes\n" +
			"keep crashing. Refused requests pause it only if --max-refusals is given. After `tidal cluster finalize` an\n" +
			"older release cannot read the data, and the rollback is refused before any node stops.",
		Action: func(c *cli.Context) error { return a.rollback(c, flags) },
	}
}

func (a *app) stageCommand() *cli.Command {
	flags := &stageFlags{}
	return &cli.Command{
		Name:   "stage",
		Usage:  "upload a binary to every node and check it there, without a restart",
		Flags:  append(commonFlags(), binaryFlag(&flags.binary)),
		Action: func(c *cli.Context) error { return a.stage(c, flags) },
	}
}

func (a *app) abortCommand() *cli.Command {
	flags := &abortFlags{}
	return &cli.Command{
		Name:  "abort",
		Usage: "end a roll: nodes that were not restarted yet take their tables back",
		Description: "An abort lets a running roll finish its node, undrains the others, and runs --hook-undo. If that cannot succeed,\n" +
			"as when a node is gone for good, --force ends the roll at once. It undrains no node and runs no hook, and the\n" +
			"nodes install a binary that they run on trial.",
		Flags: append(commonFlags(),
			&cli.BoolFlag{
				Name:        "accept-loss",
				Destination: &flags.acceptLoss,
				Usage:       "accept what a node has lost in its comparison, also after the roll was aborted",
			},
			&cli.BoolFlag{Name: "force", Destination: &flags.force, Usage: "end the roll in any state, without cleaning up"},
			&cli.StringFlag{Name: "reason", Destination: &flags.reason, Usage: "with --force, a `TEXT` for the history"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation of --force"}),
		Action: func(c *cli.Context) error { return a.abort(c, flags) },
	}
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

func (a *app) abort(c *cli.Context, flags *abortFlags) error {
	if flags.reason != "" && !flags.force {
		return fault.Usagef("roll abort: --reason goes with --force")
	}

	return a.inSession(c, func(s *session) error {
		endRoll := s.abort
		if flags.force {
			endRoll = func(ctx context.Context) error { return s.abortByForce(ctx, flags.reason) }
		}

		if flags.acceptLoss {
			return s.AbortAndAcceptLosses(c.Context, endRoll)
		}
		return endRoll(c.Context)
	})
}

func (w *session) abortByForce(ctx context.Context, reason string) error {
	ended, err := w.Unlock(ctx, reason)
	if ended == nil {
		return err
	}
	return errors.Join(err, w.printRolls([]api.Roll{*ended}))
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
