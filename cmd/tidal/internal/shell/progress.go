package shell

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

const (
	progressEvery = 100 * time.Millisecond
	eraseLine     = "\r\x1b[K"
)

// ProgressLine shows the progress through tables on one line of a terminal.
type ProgressLine struct {
	terminal     io.Writer // nil: nothing is shown
	began, shown time.Time
}

// NewProgressLine returns a progress line on stderr, which prints only on a terminal.
func (a *App) NewProgressLine() *ProgressLine {
	p := &ProgressLine{began: time.Now()}
	if kind, _ := a.Env("TERM"); kind != "dumb" && IsTerminal(a.Stderr) {
		p.terminal = a.Stderr
	}
	return p
}

// Show updates the line, at most ten times a second.
func (p *ProgressLine) Show(table string, rows int64) {
	if p.terminal != nil && time.Since(p.shown) >= progressEvery {
		p.shown = time.Now()
		_, _ = fmt.Fprintf(p.terminal, "%stable %.40s: %s, %s", eraseLine, table, Quantity(rows, "row"), time.Since(p.began).Round(time.Second))
	}
}

// End erases the line and returns the elapsed time.
func (p *ProgressLine) End() time.Duration {
	if !p.shown.IsZero() {
		_, _ = io.WriteString(p.terminal, eraseLine)
	}
	return time.Since(p.began).Round(time.Millisecond)
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
