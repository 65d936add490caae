package tui

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	tea "github.com/charmbracelet/bubbletea"
)

// Options configure the screen.
type Options struct {
	Source   Source
	Prober   Prober      // replaces Source for a cluster of another system
	Journal  Journal     // if nil, rolls are not shown
	Roller   Roller      // if nil, no roll can be started
	Switcher Switcher    // It is nil for a tidal cluster.
	Stops    StopChecker // if nil, the drain dialog does not check quorums
	Adviser  Adviser     // if nil, problems are shown as they were found
	Cluster  string      // display name
	By       string      // operator name recorded in claims
	Theme    string      // one of Themes
	ASCII    bool
	NoColor  bool
	Tmux     bool // the terminal is inside tmux
	ReadOnly bool // disables actions
	Sort     string
	Filter   string
	Interval time.Duration // polling interval, by default DefaultInterval
	In       io.Reader
	Out      *os.File
	// Fault injects a crash for tests; "" in a release.
	//
	// Deprecated: internal to tidal.
	Fault string

	ctx context.Context //nolint:containedctx // actions of keys end with the program
}

// ErrInterrupted is returned by Run after a signal or Ctrl-C.
var ErrInterrupted = errors.New("interrupted")

// framesPerSecond is the maximum frame rate.
const framesPerSecond = 12

// Run shows the dashboard until the user quits, ctx ends or the terminal fails. It then restores
// the terminal, and returns nil, ErrInterrupted or the terminal's error, respectively. Run does not
// recover from panics. A panic can also occur in a library's goroutine, so only a parent process
// can reliably restore the terminal afterwards.
func Run(ctx context.Context, o Options) error {
	name := o.Theme
	if o.NoColor {
		name = "mono"
	}
	if name == "" {
		name = "auto"
	}
	th, err := newTheme(name, o.ASCII)
	if err != nil {
		return err
	}

	if o.Interval == 0 {
		o.Interval = DefaultInterval
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o.ctx = ctx

	f := newFeed(o.Source, o.Cluster, o.Interval)
	m := newModel(o, th, f)
	out := &terminal{File: o.Out, gone: func(err error) { cancel(err) }}
	m.copy = out.writeSequence
	program := tea.NewProgram(m,
		tea.WithContext(ctx), tea.WithInput(o.In), tea.WithOutput(out), tea.WithAltScreen(), tea.WithFPS(framesPerSecond),
		// bubbletea needs no signal handler, because a signal cancels ctx.
		tea.WithoutSignalHandler(), tea.WithoutCatchPanics())

	f.changed = func() { program.Send(newMsg{}) }
	if o.Prober != nil {
		f.runProbes(ctx, o.Prober)
	} else {
		f.run(ctx)
		f.tasks.Go(func() { f.pollMoves(ctx) })
		f.tasks.Go(func() { f.followFocus(ctx) })
	}
	if o.Journal != nil {
		f.tasks.Go(func() { f.pollRolls(ctx, o.Journal) })
	}

	_, err = program.Run()
	cause := context.Cause(ctx)
	cancel(nil)
	f.tasks.Wait()
	return exitError(err, cause)
}

// exitError returns Run's error, given bubbletea's error and the context's cause.
func exitError(err, cause error) error {
	lost, isLost := errors.AsType[*lostError](cause)
	switch {
	case isLost:
		return lost
	case err == nil:
		return nil
	case errors.Is(err, tea.ErrInterrupted), cause != nil:
		return ErrInterrupted
	}
	return err
}

// lostError is a failed write to the terminal.
type lostError struct{ err error }

func (e *lostError) Error() string { return "the terminal is gone: " + e.err.Error() }
func (e *lostError) Unwrap() error { return e.err }

// terminal is the program's output. It keeps clipboard sequences from interleaving with frames.
type terminal struct {
	*os.File

	mu   sync.Mutex
	gone func(error)
}

// Write writes a frame. A failed write ends the program.
func (t *terminal) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, err := t.File.Write(b)
	if err != nil {
		t.gone(&lostError{err})
	}
	return n, err
}

func (t *terminal) writeSequence(s string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, err := t.WriteString(s)
	return err
}

// injectCrashOutsideEventLoop is for tests. It must be called after bubbletea has taken over the terminal, because an
// earlier crash leaves nothing to restore.
func injectCrashOutsideEventLoop(what string) {
	switch what {
	case "goroutine":
		go fail()
	case "timer": // panics in a goroutine started by the runtime
		time.AfterFunc(frameEvery, fail)
	case "fatal": // a fatal error, which recover cannot catch
		go func() { new(sync.Mutex).Unlock() }()
	}
}

func fail() {
	panic("a fault for the test") //nolint:forbidigo // that is what is tested
}
