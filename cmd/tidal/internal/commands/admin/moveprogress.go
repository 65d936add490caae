package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// The pause between two lines of progress grows with each line, up to a limit.
const (
	progressStep     = time.Second
	progressMaxPause = 15 * time.Second
)

// copyTimeoutFlag returns --timeout for commands that wait while tables are copied.
func copyTimeoutFlag() cli.Flag {
	return shell.TimeoutFlag("time limit for the moves", time.Hour)
}

// followMoves prints the work that is left until there is none. It rides out elections and
// restarts of nodes. The moves continue when it returns early.
func (a *app) followMoves(ctx context.Context, timeout time.Duration, left func(context.Context) (string, error)) error {
	var printed string
	var printedAt time.Time
	var pause time.Duration
	err := shell.WaitFor(ctx, timeout, moveInterval, func(ctx context.Context) error {
		text, err := left(ctx)
		switch _, final := errors.AsType[*shell.FinalError](err); {
		case final || ctx.Err() != nil && err != nil:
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

// moveDetails describes the largest copy under way and the first blocked change.
func moveDetails(b *api.Balance) []string {
	var out []string
	for _, m := range b.Moves {
		if m.Progress != nil {
			out = append(out, fmt.Sprintf("table %s %s: %s", m.Table, m.Route(), copyText(&m)))
			break
		}
	}
	if why := mainObstacle(b); why != "" {
		out = append(out, why)
	}
	return out
}

// mainObstacle returns the first cause that holds a listed move up, or else that of any other change.
func mainObstacle(b *api.Balance) string {
	waiting := ""
	for _, m := range b.Moves {
		if slices.Contains(b.Blocked, m.Waiting) {
			return "blocked: " + m.Waiting
		}
		waiting = cmp.Or(waiting, m.Waiting)
	}
	if len(b.Blocked) > 0 {
		return "blocked: " + b.Blocked[0]
	}
	return waiting
}

// copyText returns the progress of a move's snapshot, or "" if none is sent.
func copyText(m *api.Transfer) string {
	if m.Progress == nil {
		return ""
	}
	return fmt.Sprintf("%.0f %% of %s at %s/s", 100**m.Progress, shell.ByteSize(m.Bytes), shell.ByteSize(m.Rate))
}
