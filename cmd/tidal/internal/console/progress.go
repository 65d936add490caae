package console

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"

	"tidal/node/kit/bytesize"
	"tidal/node/kit/plural"
)

const (
	progressEvery = 100 * time.Millisecond
	// noteEvery is the interval of progress where stderr is no terminal, as in the log of a job.
	noteEvery = 30 * time.Second
	eraseLine = "\r\x1b[K"
)

// ProgressLine shows the progress of a long step on one line of a terminal, and elsewhere in a note now and then.
type ProgressLine struct {
	stderr       io.Writer
	terminal     bool
	totals       map[string]int64
	began, shown time.Time
}

// NewProgressLine returns a progress line on stderr.
func (a *App) NewProgressLine() *ProgressLine {
	kind, _ := a.Env("TERM")
	return &ProgressLine{stderr: a.Stderr, terminal: kind != "dumb" && IsTerminal(a.Stderr), totals: map[string]int64{}, began: time.Now()}
}

// SetTotal tells the number of rows at which a table is done.
func (p *ProgressLine) SetTotal(table string, rows int64) { p.totals[table] = rows }

// Show reports the rows of a table that are done.
func (p *ProgressLine) Show(table string, rows int64) {
	if total := p.totals[table]; total > 0 && rows <= total {
		p.show(fmt.Sprintf("table %.40s: %d of %s (%d %%)", table, rows, plural.Count(total, "row"), rows*100/total))
	} else {
		p.show(fmt.Sprintf("table %.40s: %s", table, plural.Count(rows, "row")))
	}
}

// ShowBytes reports the bytes of a step that are done.
func (p *ProgressLine) ShowBytes(step string, done, total int64) {
	p.show(fmt.Sprintf("%s: %s of %s (%d %%)", step, bytesize.Text(done), bytesize.Text(total), done*100/max(total, 1)))
}

func (p *ProgressLine) show(text string) {
	took := time.Since(p.began)
	switch {
	case p.terminal && time.Since(p.shown) >= progressEvery:
		_, _ = fmt.Fprintf(p.stderr, "%s%s, %s", eraseLine, text, took.Round(time.Second))
	case !p.terminal && min(took, time.Since(p.shown)) >= noteEvery:
		_, _ = fmt.Fprintf(p.stderr, "%s, %s\n", text, took.Round(time.Second))
	default:
		return
	}
	p.shown = time.Now()
}

// End erases the line and returns the elapsed time.
func (p *ProgressLine) End() time.Duration {
	if p.terminal && !p.shown.IsZero() {
		_, _ = io.WriteString(p.stderr, eraseLine)
	}
	return time.Since(p.began).Round(time.Millisecond)
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
