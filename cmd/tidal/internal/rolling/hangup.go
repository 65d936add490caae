package rolling

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"tidal/cmd/tidal/internal/console"
)

// hangupWatcher detects a closed terminal or a broken output pipe, so that a roll can pause
// instead of being killed by the signal.
type hangupWatcher struct {
	why  atomic.Pointer[error]
	done func()
}

// watch starts watching. It returns a copy of the app whose stdout and stderr report failed writes
// to the watcher.
func (l *hangupWatcher) watch(a *console.App) *console.App {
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
			l.noteLostOutput(errors.New("its terminal was closed"))
		case <-ended:
		}
	}()

	l.done = func() {
		signal.Stop(pipes)
		signal.Stop(hangups)
		close(ended)
	}

	out := *a
	out.Stdout = watchedWriter{a.Stdout, l}
	out.Stderr = watchedWriter{a.Stderr, l}
	return &out
}

// end restores the default handling of the signals.
func (l *hangupWatcher) end() { l.done() }

// outputError returns the reason that the output was lost, or nil.
func (l *hangupWatcher) outputError() error {
	if why := l.why.Load(); why != nil {
		return *why
	}
	return nil
}

func (l *hangupWatcher) noteLostOutput(why error) { l.why.CompareAndSwap(nil, &why) }

// watchedWriter reports failed writes to a hangupWatcher.
type watchedWriter struct {
	to io.Writer
	l  *hangupWatcher
}

// Write implements io.Writer.
func (h watchedWriter) Write(p []byte) (int, error) {
	n, err := h.to.Write(p)
	if err != nil {
		h.l.noteLostOutput(fmt.Errorf("its output was closed: %w", err))
	}
	return n, err
}
