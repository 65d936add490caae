package roll

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll"
	"tidal/roll/operate"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// briefWait limits the messages about waits when --verbose is not given. Such a message gets a
// line of its own only if no event has been printed for this long.
const briefWait = 20 * time.Second

// progress implements operate.Progress. It prints a line for each event of a roll. On a terminal, a line that says what
// the roll is waiting for is overwritten by the next one.
type progress struct {
	*printer

	terminal bool
	// brief leaves routine steps and short waits out.
	brief bool
	// lostOutput is the first reason why the output no longer reaches the operator.
	lostOutput atomic.Pointer[error]

	mu struct {
		sync.Mutex            // drivers print from other goroutines
		hasWaitLine bool      // the last line is to be overwritten
		printed     time.Time // the time of the last event whose line is not overwritten
	}
}

// Follow implements operate.Display. Until end is called, a closed terminal or a broken pipe pauses the roll instead of
// killing this process.
func (w *printer) Follow() (_ operate.Progress, end func()) {
	shown := &progress{printer: w, terminal: console.IsTerminal(w.Stderr), brief: !w.isVerbose}
	shown.mu.printed = time.Now()

	// Catch the signals instead of ignoring them, because child processes would ignore them too.
	// SIGPIPE is caught but not acted on: network connections raise it as well, so only a failed
	// write proves that the output is broken.
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)

	hangups := make(chan os.Signal, 1)
	ended := make(chan struct{})
	// Under nohup, SIGHUP is already ignored, and must stay ignored.
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(hangups, syscall.SIGHUP)
	}
	go func() {
		select {
		case <-hangups:
			shown.noteLostOutput(errors.New("its terminal was closed"))
		case <-ended:
		}
	}()

	unwatched := w.App
	w.Stdout = watchedWriter{unwatched.Stdout, shown}
	w.Stderr = watchedWriter{unwatched.Stderr, shown}

	return shown, func() {
		signal.Stop(pipes)
		signal.Stop(hangups)
		close(ended)
		w.App = unwatched // A rollback may follow in the same session.
	}
}

// Unheard implements operate.Progress.
func (s *progress) Unheard() error {
	if why := s.lostOutput.Load(); why != nil {
		return *why
	}
	return nil
}

func (s *progress) noteLostOutput(why error) { s.lostOutput.CompareAndSwap(nil, &why) }

// watchedWriter reports failed writes to the progress of a roll.
type watchedWriter struct {
	to      io.Writer
	watcher *progress
}

// Write implements io.Writer.
func (w watchedWriter) Write(p []byte) (int, error) {
	n, err := w.to.Write(p)
	if err != nil {
		w.watcher.noteLostOutput(fmt.Errorf("its output was closed: %w", err))
	}
	return n, err
}

// Event implements operate.Progress.
func (s *progress) Event(e roll.Event) {
	if s.printsJSON {
		_ = s.writeLine(e) // A watchedWriter notices a failure.
		return
	}

	text := e.Time.Local().Format(time.TimeOnly) + "  "
	switch {
	case s.brief && e.State == roll.StateOwnersBack: // The line is printed for its note, which needs no name of a step.
		text += fmt.Sprintf("%-10s %s", e.Node, e.Note)
	case e.Event == "state":
		text += fmt.Sprintf("%-10s %-12s %s", e.Node, stateText(e.State, s.terminal), e.Note)
	case e.Node != "":
		text += fmt.Sprintf("%-10s %s", e.Node, e.Note)
	default:
		text += e.Note
	}
	text = strings.TrimRight(text, " ")

	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()

	// On a terminal a wait takes one unfinished line, which the next event replaces.
	if s.terminal && e.Event == "wait" {
		s.mu.hasWaitLine = true
		s.WriteUnfinishedLine(text)
		return
	}
	if s.brief && s.routineLocked(e) {
		return
	}
	s.mu.printed = e.Time
	s.Notef("%s", text)
}

// stateText returns a state's label for a terminal. A pipe gets its name, which scripts rely on.
func stateText(state roll.State, isForTerminal bool) string {
	if isForTerminal {
		return state.Label()
	}
	return string(state)
}

// routineLocked reports whether e is a routine event, which is printed only with --verbose.
func (s *progress) routineLocked(e roll.Event) bool {
	switch {
	case e.Event == "wait":
		return e.Time.Sub(s.mu.printed) < briefWait
	case e.State == roll.StateOwnersBack: // Only a note about tables that have not returned is worth showing.
		return e.Note == "" || strings.HasPrefix(e.Note, "not checked")
	}
	return e.Event == "state" && e.State != roll.StateStop && e.State != roll.StateDone
}

// Message implements operate.Progress.
func (s *progress) Message(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
	s.Notef("%s", text)
}

// clearLocked erases the last line on the terminal, if that line shows what the roll is waiting for.
func (s *progress) clearLocked() {
	if s.mu.hasWaitLine {
		_, _ = fmt.Fprint(s.Stderr, "\r\x1b[K") // A watchedWriter notices a failure.
		s.mu.hasWaitLine = false
	}
}

// Finish implements operate.Progress.
func (s *progress) Finish(p *plans.Plan, report *reports.Report, isDone bool) error {
	s.mu.Lock()
	s.clearLocked()
	s.mu.Unlock()

	isWorthShowing := len(p.Rolled()) > 0 || s.printsJSON // A rollback may restart nothing.
	if report != nil && isWorthShowing {
		return s.printReport(report)
	}
	if isDone && !isWorthShowing {
		s.Notef("roll %d is done: no node needed a restart", report.Roll)
	}
	return nil
}
