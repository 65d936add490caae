package roll

import (
	"cmp"
	"flag"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/unstable/duration"
	"tidal/roll"
)

// rollFlags returns the flags of the commands that make a plan.
func rollFlags() []cli.Flag {
	return append(append(shell.ConnectFlags(), shell.WideOutputFlag()), planFlags()...)
}

// planFlags returns the flags whose values are stored in a plan.
func planFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "only", Usage: "roll this `NODE` (may be repeated)", DefaultText: "every node"},
		&cli.StringSliceFlag{Name: "skip", Usage: "skip this `NODE` (may be repeated)"},
		&cli.IntFlag{
			Name:  "max-unavailable",
			Usage: "restart up to `N` nodes at once, if every quorum survives",
			Value: 1,
		},
		&cli.BoolFlag{Name: "by-zone", Usage: "with --max-unavailable, restart only nodes of the same zone together"},
		&cli.IntFlag{Name: "pause-after", Usage: "pause after `N` nodes", DefaultText: "never"},
		&cli.StringFlag{
			Name:  "settle",
			Usage: "`DURATION` for which a node must stay ready before the next node",
			Value: "10s",
		},
		&cli.StringFlag{
			Name:  "stall",
			Usage: "pause after this `DURATION` without progress; " + rebootStall + " with reboot-ssh and patch-ssh",
			Value: "60s",
		},
		&cli.Uint64Flag{Name: "max-refusals", Usage: "pause if more than `N` requests were refused"},
		&cli.BoolFlag{Name: "allow-unavailable", Usage: "also restart nodes that hold the only replica of a table"},
		&cli.BoolFlag{Name: "allow-config-change", Usage: "restart nodes although their files fail the check config, because the change is intended"},
		&cli.StringFlag{Name: "upgrade-to", Usage: "`VERSION` that every node must run afterwards; nodes that already run it are skipped"},
		binaryFlag(),
		&cli.StringFlag{
			Name:  "driver",
			Usage: "restart `METHOD`: inplace (the node itself), exec (a command), kubernetes (its StatefulSet) or manual (you)",
			Value: roll.DriverInPlace,
		},
		&cli.StringFlag{
			Name:        "command",
			Usage:       "shell `COMMAND` that restarts a node, with {node}, {host}, {label} and {address}; or a preset: systemd-ssh, reboot-ssh, patch-ssh or fly-machines. Another system takes reboot-ssh, patch-ssh, or restart for that of its recipe",
			DefaultText: "none",
		},
		&cli.StringFlag{Name: "if", Usage: "shell `COMMAND` that exits with 0 to restart a node, and with 1 to leave it running; or the preset reboot-required"},
		&cli.StringSliceFlag{Name: "shares-hosts", Usage: "`NAME` of another cluster on the rebooted machines, whose nodes are checked and drained too (may be repeated)"},
		&cli.StringFlag{Name: "hook-before", Usage: "shell `COMMAND` to run before each node, with TIDAL_NODE and TIDAL_ROLL set; a failure pauses the roll"},
		&cli.StringFlag{Name: "hook-after", Usage: "shell `COMMAND` to run after each node"},
	}
}

// startFlags returns the flags of the commands that begin a roll.
func startFlags() []cli.Flag {
	return append(rollFlags(), verboseFlag(),
		&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
		&cli.BoolFlag{Name: "dry-run", Usage: "show the steps and checks, and change nothing"})
}

func verboseFlag() cli.Flag {
	return &cli.BoolFlag{Name: "verbose", Usage: "print every check, step and wait"}
}

func binaryFlag() cli.Flag {
	return &cli.StringFlag{Name: "binary", Usage: "`FILE` of the new binary; uploaded and checked on every node before the first restart"}
}

// refusePlanFlags fails if --plan is combined with a flag whose value the saved plan already holds.
func refusePlanFlags(c *cli.Context) error {
	if c.String("plan") == "" {
		return nil
	}
	for _, name := range shell.FlagNames(append(planFlags(), upgradeFlags()...)) {
		if c.IsSet(name) {
			return shell.WithHint(shell.Usagef("%s: --%s and --plan: a plan holds the flags that it was made with", c.Command.HelpName, name),
				"make another plan: tidal roll plan --out FILE")
		}
	}
	return nil
}

// flagOr chooses between a flag and the operator's file. A flag that was given wins, then a value
// in the file, and then the flag's default.
func flagOr[T comparable](c *cli.Context, name string, valueOf func(string) T, file T) T {
	var unset T
	if !c.IsSet(name) && file != unset {
		return file
	}
	return valueOf(name)
}

// optionsOf merges the flags with the file's defaults, and validates the result.
func optionsOf(c *cli.Context, t shell.Target) (roll.Options, error) {
	file := t.Roll
	if !t.IsGeneric() && c.IsSet("driver") && c.String("driver") != file.Driver {
		file.Command = "" // The file's command belongs to another driver.
	}
	commandOrPreset := flagOr(c, "command", c.String, file.Command)
	o := roll.Options{
		Only:             c.StringSlice("only"),
		Skip:             c.StringSlice("skip"),
		Version:          c.String("upgrade-to"),
		MaxUnavailable:   flagOr(c, "max-unavailable", c.Int, file.MaxUnavailable),
		ByZone:           flagOr(c, "by-zone", c.Bool, file.ByZone),
		PauseAfter:       flagOr(c, "pause-after", c.Int, file.PauseAfter),
		MaxRefusals:      flagOr(c, "max-refusals", c.Uint64, file.MaxRefusals),
		AllowUnavailable: flagOr(c, "allow-unavailable", c.Bool, file.AllowUnavailable),
		Driver:           flagOr(c, "driver", c.String, file.Driver),
		Command:          roll.Preset(commandOrPreset),
		HookBefore:       flagOr(c, "hook-before", c.String, file.HookBefore),
		HookAfter:        flagOr(c, "hook-after", c.String, file.HookAfter),
	}
	if o.Command != commandOrPreset {
		o.Preset = commandOrPreset
	}
	if t.IsGeneric() {
		useRecipe(&o, t)
	}
	o.AllowConfigChange = c.Bool("allow-config-change")
	if reboots(o) {
		file.Stall = cmp.Or(file.Stall, rebootStall)
	}
	for _, d := range []struct {
		flag, file string
		to         *time.Duration
	}{{"settle", file.Settle, &o.Settle}, {"stall", file.Stall, &o.Stall}} {
		text := flagOr(c, d.flag, c.String, d.file)
		var err error
		*d.to, err = duration.Parse(text)
		if err != nil || *d.to < 0 || (d.flag == "stall" && *d.to < time.Second) {
			return o, shell.WithHint(shell.Usagef("%s: --%s is %q", c.Command.HelpName, d.flag, text), duration.Units+"; --stall is at least 1s")
		}
	}
	if err := checkDriver(c, t, o); err != nil {
		return o, err
	}
	if o.MaxUnavailable < 1 || o.PauseAfter < 0 {
		return o, shell.Usagef("%s: --max-unavailable is %d and --pause-after %d: want at least 1 and 0", c.Command.HelpName, o.MaxUnavailable, o.PauseAfter)
	}
	// Refuse only the flag --by-zone here. The key by_zone in the operator's file is accepted,
	// because it is a default for those rolls that do stop several nodes at once.
	if c.IsSet("by-zone") && o.ByZone && o.MaxUnavailable < 2 {
		return o, shell.WithHint(shell.Usagef("%s: --by-zone needs a --max-unavailable of 2 or more", c.Command.HelpName), "set the number of nodes per batch, as in --by-zone --max-unavailable 2")
	}
	err := readMachineOptions(c, file, &o)
	return o, err
}

// withoutFlags returns a cli.Context in which no flag is set. The options that are read from it are
// therefore the defaults, including those of the operator's file.
func withoutFlags(t shell.Target) (*cli.Context, error) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	for _, f := range planFlags() {
		if err := f.Apply(flags); err != nil {
			return nil, err
		}
	}
	c := cli.NewContext(nil, flags, nil)
	c.Command = &cli.Command{HelpName: "[clusters." + t.Name + ".roll]"}
	return c, nil
}

// useRecipe adapts o to a generic cluster. It sets the driver, and selects what restarts a node:
// either a preset, or the recipe's restart command if o.Command ends up empty.
func useRecipe(o *roll.Options, t shell.Target) {
	o.Driver = roll.KindGeneric
	if o.Command == "restart" {
		o.Command = ""
	}
	// Up to release 0.5.0, `roll init --command patch-ssh` wrote the preset's name as the recipe's
	// restart command. Treat such a command as the preset.
	restart, _ := t.Restart.(string)
	if o.Command == "" && (restart == roll.PresetPatch || restart == roll.PresetReboot) {
		o.Preset = restart
		o.Command = roll.Preset(restart)
	}
}

func checkDriver(c *cli.Context, t shell.Target, o roll.Options) error {
	name := c.Command.HelpName
	if t.IsGeneric() {
		hint := "the commands of " + t.Name + " are in the operator's file; --command patch-ssh or reboot-ssh replaces its restart"
		if o.Command != "" && !reboots(o) {
			return shell.WithHint(shell.Usagef("%s: this --command is only for tidal clusters", name), hint)
		}
		driver := flagOr(c, "driver", c.String, cmp.Or(t.Roll.Driver, roll.DriverExec))
		if driver != roll.DriverExec || (c.IsSet("driver") && !reboots(o)) {
			return shell.WithHint(shell.Usagef("%s: --driver is only for tidal clusters", name), hint)
		}
		return nil
	}
	if !slices.Contains([]string{roll.DriverInPlace, roll.DriverExec, roll.DriverKubernetes, roll.DriverManual}, o.Driver) {
		return shell.WithHint(shell.Usagef("%s: unknown driver %q", name, o.Driver), "use inplace, exec, kubernetes or manual")
	}
	if (o.Driver == roll.DriverExec) != (o.Command != "") {
		return shell.WithHint(shell.Usagef("%s: --driver exec and --command go together", name), "as in --driver exec --command systemd-ssh")
	}
	return nil
}

// readMachineOptions sets o.If and o.SharesHosts from the flags and the operator's file. Unless the
// roll reboots machines, it ignores the file's shares_hosts and its condition reboot-required, so
// that a plain restart still restarts every node.
func readMachineOptions(c *cli.Context, file shell.RollDefaults, o *roll.Options) error {
	name := c.Command.HelpName
	if reboots(*o) {
		named := slices.Concat(file.SharesHosts, c.StringSlice("shares-hosts"))
		o.SharesHosts = slices.Compact(slices.Sorted(slices.Values(named)))
	} else if file.If == roll.ConditionRebootRequired {
		file.If = ""
	}
	o.If = flagOr(c, "if", c.String, file.If)
	switch {
	case c.IsSet("shares-hosts") && !reboots(*o):
		return shell.Usagef("%s: --shares-hosts goes with --command patch-ssh or reboot-ssh", name)
	case len(o.SharesHosts) > 0 && o.MaxUnavailable > 1:
		return shell.WithHint(shell.Usagef("%s: machines that several clusters share are rebooted one at a time", name), "add --max-unavailable 1")
	case c.String("binary") != "" || o.Version != "":
		return dropCondition(c, o)
	}
	return nil
}

// dropCondition clears o.If for an upgrade or a rollback, and fails if --if was given. A condition
// could skip nodes, but the success of such a roll must mean that every node runs the wanted
// release.
func dropCondition(c *cli.Context, o *roll.Options) error {
	if c.IsSet("if") {
		return shell.WithHint(shell.Usagef("%s: an upgrade or a rollback takes no --if", c.Command.HelpName), "select its nodes with --only or --skip")
	}
	o.If = ""
	return nil
}
