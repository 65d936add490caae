package shell

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"
)

// AnswerTime is the time within which a healthy node answers.
const AnswerTime = time.Second

// TimeoutFlag returns --timeout. The flag refuses all but positive durations before the
// command runs.
func TimeoutFlag(usage string, preset time.Duration) cli.Flag {
	return &cli.StringFlag{
		Name: "timeout", Usage: usage + ", a `DURATION`", Value: preset.String(),
		Action: func(c *cli.Context, text string) error {
			if Timeout(c) <= 0 {
				return WithHint(Usagef("%s: --timeout is %q", c.Command.HelpName, text), "use a duration such as 30s or 10m")
			}
			return nil
		},
	}
}

// Timeout returns the value of --timeout, or 0 for a command without that flag.
func Timeout(c *cli.Context) time.Duration { return c.Duration("timeout") }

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
		if !short || last == nil {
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
