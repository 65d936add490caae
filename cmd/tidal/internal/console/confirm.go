package console

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

// Confirm asks the user to type word, unless --yes is set. Any other input or a signal is an error.
func (a *App) Confirm(c *cli.Context, what, word string) error {
	if c.Bool("yes") {
		return nil
	}
	a.Notef("%s Type %s to go on:", what, word)
	line, err := a.readLine(c.Context)
	if err != nil {
		return err
	}
	if strings.TrimSpace(line) != word {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("not confirmed: nothing was done")), "--yes skips the confirmation")
	}
	return nil
}

// readLine reads a line from stdin.
func (a *App) readLine(ctx context.Context) (string, error) {
	line, err := files.Interruptible(ctx, func() (string, error) { return bufio.NewReader(io.LimitReader(a.Stdin, 1<<10)).ReadString('\n') })
	switch {
	case ctx.Err() != nil:
		return "", fault.WithHint(fault.WithCode(fault.Interrupted, errors.New("interrupted before it was confirmed: nothing was done")), "--yes skips the confirmation")
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("read the confirmation: %w", err)
	}
	return line, nil
}
