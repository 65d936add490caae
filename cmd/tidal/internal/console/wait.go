package console

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
)

// TimeoutFlag returns --timeout. The flag refuses all but positive durations before the
// command runs.
func TimeoutFlag(usage string, preset time.Duration) cli.Flag {
	return &cli.StringFlag{
		Name: "timeout", Usage: usage + ", a `DURATION`", Value: preset.String(),
		Action: func(c *cli.Context, _ string) error {
			if Timeout(c) <= 0 {
				return BadDuration(c, "timeout", "a duration above 0")
			}
			return nil
		},
	}
}

// Timeout returns the value of --timeout, or 0 for a command without that flag.
func Timeout(c *cli.Context) time.Duration { return Duration(c, "timeout") }

// Duration returns the value of a flag, or 0 if that is absent or no duration.
func Duration(c *cli.Context, flag string) time.Duration {
	d, _ := duration.Parse(c.String(flag))
	return d
}

// BadDuration returns the error for a flag whose value is not the duration that want describes.
func BadDuration(c *cli.Context, flag, want string) error {
	return fault.WithHint(fault.Usagef("%s: --%s is %q: want %s", c.Command.HelpName, flag, c.String(flag), want), duration.Units)
}

// CopyTimeoutFlag returns --timeout for commands that wait while tables are copied.
func CopyTimeoutFlag() cli.Flag {
	return TimeoutFlag("time limit for the moves", time.Hour)
}

// WaitFlag returns --wait, for a command whose work goes on in the cluster. until completes "return when". Released
// commands differ in their defaults, so each also takes NoWaitFlag.
func WaitFlag(byDefault bool, until string) cli.Flag {
	return &cli.BoolFlag{Name: "wait", Usage: "return when " + until, Value: byDefault}
}

// NoWaitFlag returns --no-wait.
func NoWaitFlag() cli.Flag {
	excludesWait := func(c *cli.Context, noWait bool) error {
		if noWait && c.IsSet("wait") && c.Bool("wait") {
			return fault.Usagef("--wait and --no-wait exclude each other")
		}
		return nil
	}
	return &cli.BoolFlag{Name: "no-wait", Usage: "return once the work has started", DisableDefaultText: true, Action: excludesWait}
}

// Waits reports whether a command with WaitFlag waits.
func Waits(c *cli.Context) bool { return c.Bool("wait") && !c.Bool("no-wait") }
