package await

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
)

// MoveInterval is the interval for polling the progress of a move.
const MoveInterval = 300 * time.Millisecond

// The pause between two lines of progress grows with each line, up to a limit.
const (
	progressStep     = time.Second
	progressMaxPause = 15 * time.Second
)

// Moves is Work for moves of replicas, which continue when it returns early.
func Moves(ctx context.Context, notes phrase.Notes, timeout time.Duration, left func(context.Context) (string, error)) error {
	return fault.WithHint(Work(ctx, notes, timeout, left), "moves continue without this command: `tidal cluster balance` shows them")
}

// Work prints the work that is left until there is none. It rides out elections and restarts of nodes.
func Work(ctx context.Context, notes phrase.Notes, timeout time.Duration, left func(context.Context) (string, error)) error {
	var printed string
	var printedAt time.Time
	var pause time.Duration
	return poll.Until(ctx, timeout, MoveInterval, func(ctx context.Context) error {
		text, err := left(ctx)
		switch _, final := errors.AsType[*poll.FinalError](err); {
		case final || (ctx.Err() != nil && err != nil):
			return err
		case err != nil && api.AsError(err).Outcome() == api.OutcomeDone:
			return &poll.FinalError{Err: err}
		case err != nil:
			text = "progress unknown: " + err.Error()
		case text == "":
			return nil
		}
		if text != printed && time.Since(printedAt) >= pause {
			notes.Notef("%s", text)
			printed = text
			printedAt = time.Now()
			pause = min(pause+progressStep, progressMaxPause)
		}
		return errors.New(text)
	})
}
