package roll

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/plans"
)

// SwitchoverCommand returns `tidal switchover`.
func SwitchoverCommand(sh console.App) *cli.Command {
	a := &app{sh}
	flags := &rollFlags{}
	wanted := &plans.Switchover{}
	return &cli.Command{
		Name:      "switchover",
		Usage:     "move the leadership of Patroni, etcd, Valkey or NATS to another node",
		UsageText: "tidal switchover [--to NODE] [--from NODE] [--yes] [-o json]\ntidal switchover [--to NODE] --dry-run",
		Description: "A switchover is a roll that restarts no node. It checks the successor, holds the clients of the poolers, and\n" +
			"runs the hooks around a handover. If the new leader does not serve, the former one takes over again,\n" +
			"and the exit code is 8. `tidal roll resume` and `tidal roll abort` apply as to any roll.",
		Flags: switchoverFlags(flags, wanted),
		Action: func(c *cli.Context) error {
			request := requestOf(c, flags)
			request.Switchover = wanted

			return a.inSession(c, func(s *session) error {
				if flags.dryRun {
					return s.Preview(c.Context, request, "")
				}
				return s.Start(c.Context, request, "")
			})
		},
	}
}

func switchoverFlags(flags *rollFlags, wanted *plans.Switchover) []cli.Flag {
	sharedNames := []string{flagStall, flagMaxRefusals, "disposable", flagHookBeforeHandover, flagHookAfterHandover}
	shared := slices.DeleteFunc(planFlags(flags), func(flag cli.Flag) bool { return !slices.Contains(sharedNames, flag.Names()[0]) })

	nodes := []cli.Flag{
		&cli.StringFlag{
			Name:        "to",
			Destination: &wanted.To,
			Usage:       "the `NODE` that takes over; in Valkey, it also selects the shard",
			DefaultText: "the best successor",
		},
		&cli.StringFlag{Name: "from", Destination: &wanted.From, Usage: "the `NODE` that hands over, if several lead"},
		&cli.StringSliceFlag{Name: "skip", Destination: &flags.skip, Usage: "go ahead although this other `NODE` is down (may be repeated)"},
	}
	consents := []cli.Flag{
		&cli.BoolFlag{Name: flagAllowUnavailable, Destination: &flags.allowUnavailable, Usage: "accept the outages that the plan lists"},
		&cli.BoolFlag{Name: flagAllowDataLoss, Destination: &flags.allowDataLoss, Usage: "accept that the switchover erases the data which the plan lists"},
		verboseFlag(),
		&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
		&cli.BoolFlag{Name: "dry-run", Destination: &flags.dryRun, Usage: "show the successor and the checks, and move nothing"},
	}
	return slices.Concat(commonFlags(), nodes, shared, consents)
}

// switchoverText says in a sentence what the plan of a switchover does.
func switchoverText(p *plans.Plan) string {
	return fmt.Sprintf("The leadership in cluster %s will move from %s to %s.", p.Cluster, strings.Join(p.Rolled(), " and "), successorText(p))
}

func successorText(p *plans.Plan) string {
	if p.Options.Switchover.To == "" {
		return "other nodes"
	}
	return p.Options.Switchover.To
}
