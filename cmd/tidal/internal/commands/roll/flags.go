package roll

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/roll/operate"
)

// These flags are also looked up by name, to learn whether they were given.
const (
	flagAllowConfigChange  = "allow-config-change"
	flagAllowUnavailable   = "allow-unavailable"
	flagAllowDataLoss      = "allow-data-loss"
	flagBinary             = "binary"
	flagByZone             = "by-zone"
	flagCommand            = "command"
	flagDriver             = "driver"
	flagHookAfter          = "hook-after"
	flagHookBefore         = "hook-before"
	flagHookUndo           = "hook-undo"
	flagHookBeforeHandover = "hook-before-handover"
	flagHookAfterHandover  = "hook-after-handover"
	flagIf                 = "if"
	flagMaxRefusals        = "max-refusals"
	flagMaxUnavailable     = "max-unavailable"
	flagOut                = "out"
	flagPauseAfter         = "pause-after"
	flagPlan               = "plan"
	flagSettle             = "settle"
	flagSharesHosts        = "shares-hosts"
	flagStall              = "stall"
	flagTrial              = "trial"
	flagUpgradeTo          = "upgrade-to"
	flagVerbose            = "verbose"
)

// rollFlags holds the values of the flags of `tidal roll` and `roll rollback`. Each of
// these commands has its own rollFlags, in which the flags that it does not take stay zero.
type rollFlags struct {
	// These values become the options of a plan.
	only               cli.StringSlice
	skip               cli.StringSlice
	maxUnavailable     int
	byZone             bool
	pauseAfter         int
	settle             string
	stall              string
	maxRefusals        uint64
	allowUnavailable   bool
	allowDataLoss      bool
	disposable         cli.StringSlice
	allowConfigChange  bool
	changes            cli.StringSlice
	upgradeTo          string
	binary             string
	driver             string
	command            string
	condition          string
	sharesHosts        cli.StringSlice
	stopUnchecked      cli.StringSlice
	hookBefore         string
	hookAfter          string
	hookUndo           string
	hookBeforeHandover string
	hookAfterHandover  string
	trial              string
	rollbackOnFailure  bool

	// These values affect only the command at hand.
	dryRun   bool
	outFile  string
	planFile string
}

// stageFlags holds the values of the flags of `tidal roll stage`.
type stageFlags struct {
	binary string
}

// resumeFlags holds the values of the flags of `tidal roll resume`.
type resumeFlags struct {
	force      bool
	acceptLoss bool
}

// abortFlags holds the values of the flags of `tidal roll abort`. App.Confirm reads --yes itself.
type abortFlags struct {
	acceptLoss bool
	force      bool
	reason     string
}

// commonFlags returns the flags that select the cluster and the output format.
func commonFlags() []cli.Flag {
	return append(console.ConnectFlags(), console.WideOutputFlag())
}

// planFlags returns the flags whose values are stored in a plan.
func planFlags(flags *rollFlags) []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name:        "only",
			Destination: &flags.only,
			Usage:       "roll this `NODE` (may be repeated)",
			DefaultText: "every node",
		},
		&cli.StringSliceFlag{Name: "skip", Destination: &flags.skip, Usage: "skip this `NODE` (may be repeated)"},
		&cli.IntFlag{
			Name:        flagMaxUnavailable,
			Destination: &flags.maxUnavailable,
			Usage:       "restart up to `N` nodes at once, if every quorum survives",
			Value:       operate.DefaultMaxUnavailable,
		},
		&cli.BoolFlag{
			Name:        flagByZone,
			Destination: &flags.byZone,
			Usage:       "with --max-unavailable, restart only nodes of the same zone together",
		},
		&cli.IntFlag{
			Name:        flagPauseAfter,
			Destination: &flags.pauseAfter,
			Usage:       "pause after `N` nodes",
			DefaultText: "never",
		},
		&cli.StringFlag{
			Name:        flagSettle,
			Destination: &flags.settle,
			Usage:       "`DURATION` for which a node must stay ready before the next node",
			Value:       operate.DefaultSettle,
		},
		&cli.StringFlag{
			Name:        flagStall,
			Destination: &flags.stall,
			Usage:       "pause after this `DURATION` without progress; " + operate.DefaultRebootStall + " with reboot-ssh and patch-ssh",
			Value:       operate.DefaultStall,
		},
		&cli.Uint64Flag{
			Name:        flagMaxRefusals,
			Destination: &flags.maxRefusals,
			Usage:       "pause if more than `N` requests were refused",
		},
		&cli.BoolFlag{
			Name:        flagAllowUnavailable,
			Destination: &flags.allowUnavailable,
			Usage:       "also restart nodes without which a table, a stream or a shard is unavailable",
		},
		&cli.BoolFlag{
			Name:        flagAllowDataLoss,
			Destination: &flags.allowDataLoss,
			Usage:       "also restart nodes of another system although that erases the data which the plan lists",
		},
		&cli.StringSliceFlag{
			Name:        "disposable",
			Destination: &flags.disposable,
			Usage:       "`NAME` of a stream or a table that may be unavailable, and may lose its data (may be repeated)",
		},
		&cli.StringSliceFlag{
			Name:        "change",
			Destination: &flags.changes,
			Usage:       "`NAME` of a setting or a file that you have changed, and that the restarts shall load (may be repeated)",
		},
		&cli.BoolFlag{
			Name:        flagAllowConfigChange,
			Destination: &flags.allowConfigChange,
			Usage:       "restart nodes although their files fail the check config, because the change is intended",
		},
		&cli.StringFlag{
			Name:        flagUpgradeTo,
			Destination: &flags.upgradeTo,
			Usage:       "`VERSION` that every node must run afterwards; nodes that already run it are skipped",
		},
		binaryFlag(&flags.binary),
		&cli.StringFlag{
			Name:        flagDriver,
			Destination: &flags.driver,
			Usage:       "restart `METHOD`: inplace (the node itself), exec (a command), kubernetes (its StatefulSet) or manual (you)",
			Value:       operate.DefaultDriver,
		},
		&cli.StringFlag{
			Name:        flagCommand,
			Destination: &flags.command,
			Usage:       "shell `COMMAND` that restarts a node, with {node}, {host}, {label} and {address}; or a preset: systemd-ssh, reboot-ssh, patch-ssh or fly-machines. Another system takes reboot-ssh, patch-ssh, or restart for that of its recipe",
			DefaultText: "none",
		},
		&cli.StringFlag{
			Name:        flagIf,
			Destination: &flags.condition,
			Usage: "shell `COMMAND` that runs on this machine for each node, such as 'ssh {host} test -e /run/restart-wanted': " +
				"exit code 0 restarts the node, and 1 leaves it running; or the preset outdated or reboot-required",
		},
		&cli.StringSliceFlag{
			Name:        flagSharesHosts,
			Destination: &flags.sharesHosts,
			Usage:       "`NAME` of another cluster on the rebooted machines, whose nodes are checked and drained too (may be repeated)",
		},
		&cli.StringSliceFlag{
			Name:        "stop-unchecked",
			Destination: &flags.stopUnchecked,
			Usage:       "let a reboot stop this other `SYSTEM`, such as valkey, without a check or a handover (may be repeated)",
		},
		&cli.StringFlag{
			Name:        flagHookBefore,
			Destination: &flags.hookBefore,
			Usage:       "shell `COMMAND` to run on this machine before each node, with TIDAL_NODE, TIDAL_HOST and TIDAL_ROLL set; a failure pauses the roll",
		},
		&cli.StringFlag{
			Name:        flagHookAfter,
			Destination: &flags.hookAfter,
			Usage:       "shell `COMMAND` to run likewise after each node",
		},
		&cli.StringFlag{
			Name:        flagHookUndo,
			Destination: &flags.hookUndo,
			Usage:       "shell `COMMAND` that takes back --hook-before for a node on which the roll gives up",
		},
		&cli.StringFlag{
			Name:        flagHookBeforeHandover,
			Destination: &flags.hookBeforeHandover,
			Usage:       "shell `COMMAND` to run before a leader of another system hands over, with TIDAL_SUCCESSOR and TIDAL_SUCCESSOR_HOST set too",
		},
		&cli.StringFlag{
			Name:        flagHookAfterHandover,
			Destination: &flags.hookAfterHandover,
			Usage:       "shell `COMMAND` to run likewise after that handover, even if it has failed; TIDAL_HANDED_OVER is yes or unknown",
		},
	}
}

// upgradeFlags returns the flags that are meant for upgrades. A plan stores their values.
func upgradeFlags(flags *rollFlags) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:        flagTrial,
			Destination: &flags.trial,
			DefaultText: "30s, or three times a shorter --settle",
			Usage:       "`DURATION` for which an upgrade watches the first node before the second stops, and the last node before it ends",
		},
		&cli.BoolFlag{
			Name:        "rollback-on-failure",
			Destination: &flags.rollbackOnFailure,
			Usage:       "with --binary, go back to the old binary instead of pausing, and exit with 11",
		},
	}
}

// startFlags returns the flags of the commands that begin a roll.
func startFlags(flags *rollFlags) []cli.Flag {
	return append(slices.Concat(commonFlags(), planFlags(flags)), verboseFlag(),
		&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
		&cli.BoolFlag{
			Name:        "dry-run",
			Destination: &flags.dryRun,
			Usage:       "show the steps and checks, and restart nothing; a --binary is uploaded for its check",
		})
}

func verboseFlag() cli.Flag {
	return &cli.BoolFlag{Name: flagVerbose, Usage: "print every command, check, step and wait"}
}

func binaryFlag(path *string) cli.Flag {
	return &cli.StringFlag{
		Name:        flagBinary,
		Destination: path,
		Usage:       "`FILE` of the new binary; uploaded and checked on every node before the first restart",
	}
}

// refusePlanFlags fails if --plan is combined with a flag whose value the saved plan already holds.
func refusePlanFlags(c *cli.Context, flags *rollFlags) error {
	if flags.planFile == "" {
		return nil
	}
	for _, name := range console.FlagNames(append(planFlags(flags), upgradeFlags(flags)...)) {
		if c.IsSet(name) {
			return fault.WithHint(fault.Usagef("%s: --%s and --plan: a plan holds the flags that it was made with", c.Command.HelpName, name),
				"make another plan with `tidal roll --dry-run --out FILE`")
		}
	}
	return nil
}

// requestOf returns the request that the flags of a command make.
func requestOf(c *cli.Context, flags *rollFlags) operate.Request {
	return operate.Request{
		Origin:             c.Command.HelpName,
		Only:               nodeIDs(flags.only.Value()),
		Skip:               nodeIDs(flags.skip.Value()),
		MaxUnavailable:     ifGiven(c, flagMaxUnavailable, flags.maxUnavailable),
		ByZone:             ifGiven(c, flagByZone, flags.byZone),
		PauseAfter:         ifGiven(c, flagPauseAfter, flags.pauseAfter),
		Settle:             ifGiven(c, flagSettle, flags.settle),
		Stall:              ifGiven(c, flagStall, flags.stall),
		MaxRefusals:        ifGiven(c, flagMaxRefusals, flags.maxRefusals),
		AllowUnavailable:   ifGiven(c, flagAllowUnavailable, flags.allowUnavailable),
		AllowDataLoss:      flags.allowDataLoss,
		Disposable:         flags.disposable.Value(),
		AllowConfigChange:  ifGiven(c, flagAllowConfigChange, flags.allowConfigChange),
		Changes:            flags.changes.Value(),
		UpgradeTo:          flags.upgradeTo,
		BinaryFile:         ifGiven(c, flagBinary, flags.binary),
		Driver:             ifGiven(c, flagDriver, flags.driver),
		Command:            ifGiven(c, flagCommand, flags.command),
		If:                 ifGiven(c, flagIf, flags.condition),
		SharesHosts:        flags.sharesHosts.Value(),
		StopUnchecked:      flags.stopUnchecked.Value(),
		HookBefore:         ifGiven(c, flagHookBefore, flags.hookBefore),
		HookAfter:          ifGiven(c, flagHookAfter, flags.hookAfter),
		HookUndo:           ifGiven(c, flagHookUndo, flags.hookUndo),
		HookBeforeHandover: ifGiven(c, flagHookBeforeHandover, flags.hookBeforeHandover),
		HookAfterHandover:  ifGiven(c, flagHookAfterHandover, flags.hookAfterHandover),
		Trial:              ifGiven(c, flagTrial, flags.trial),
		RollbackOnFailure:  flags.rollbackOnFailure,
	}
}

// ifGiven returns the value of a flag, or nil if the operator has not given that flag.
func ifGiven[T bool | int | uint64 | string](c *cli.Context, name string, value T) *T {
	if !c.IsSet(name) {
		return nil
	}
	return &value
}

// nodeIDs splits the values of a flag at their commas, as --endpoint does.
func nodeIDs(values []string) []string {
	var ids []string
	for _, list := range values {
		ids = append(ids, strings.Split(list, ",")...)
	}

	return ids
}
