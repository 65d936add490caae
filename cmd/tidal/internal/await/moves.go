package await

import (
	"context"
	"errors"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// MoveInterval is the interval for polling the progress of a move.
const MoveInterval = 300 * time.Millisecond

// The pause between two lines of progress grows with each line, up to a limit.
const (
	progressStep     = time.Second
	progressMaxPause = 15 * time.Second
)

// Moves prints the work that is left until there is none. It rides out elections and
// restarts of nodes. The moves continue when it returns early.
func Moves(ctx context.Context, a shell.App, timeout time.Duration, left func(context.Context) (string, error)) error {
	var printed string
	var printedAt time.Time
	var pause time.Duration
	err := shell.WaitFor(ctx, timeout, MoveInterval, func(ctx context.Context) error {
		text, err := left(ctx)
		switch _, final := errors.AsType[*shell.FinalError](err); {
		case final || (ctx.Err() != nil && err != nil):
			return err
		case err != nil && api.AsError(err).Outcome() == api.OutcomeDone:
			return &shell.FinalError{Err: err}
		case err != nil:
			text = "progress unknown: " + err.Error()
		case text == "":
			return nil
		}
		if text != printed && time.Since(printedAt) >= pause {
			a.Notef("%s", text)
			printed, printedAt, pause = text, time.Now(), min(pause+progressStep, progressMaxPause)
		}
		return errors.New(text)
	})
	if err != nil {
		return shell.WithHint(err, "moves continue without this command: `tidal cluster balance` shows them")
	}
	return nil
}
