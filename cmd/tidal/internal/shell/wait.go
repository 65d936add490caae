package shell

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/unstable/duration"
)

// AnswerTime is the time within which a healthy node answers.
const AnswerTime = time.Second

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
	return WithHint(Usagef("%s: --%s is %q: want %s", c.Command.HelpName, flag, c.String(flag), want), duration.Units)
}

// FinalError wraps an error that ends WaitFor at once.
type FinalError struct{ Err error }

func (e *FinalError) Error() string { return e.Err.Error() }
func (e *FinalError) Unwrap() error { return e.Err }

// WaitFor polls f until it succeeds. After the timeout it returns ExitNotReady with the error
// of the last call that had enough time to reach the nodes.
func WaitFor(ctx context.Context, timeout, every time.Duration, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(every)
	defer tick.Stop()
	var last error
	end := time.Now().Add(timeout)
	for {
		short := time.Until(end) < AnswerTime
		err := f(limited)
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[*FinalError](err); ok {
			return final.Err
		}
		cutOffByTimeout := limited.Err() != nil && errors.Is(err, context.DeadlineExceeded)
		namesCause := !short && !cutOffByTimeout
		if namesCause || last == nil {
			last = err
		}
		select {
		case <-tick.C:
		case <-limited.Done():
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return WithCode(ExitNotReady, fmt.Errorf("not within %s: %w", timeout, last))
		}
	}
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
			return Usagef("--wait and --no-wait exclude each other")
		}
		return nil
	}
	return &cli.BoolFlag{Name: "no-wait", Usage: "return once the work has started", DisableDefaultText: true, Action: excludesWait}
}

// Waits reports whether a command with WaitFlag waits.
func Waits(c *cli.Context) bool { return c.Bool("wait") && !c.Bool("no-wait") }
