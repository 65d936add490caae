package top

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode"

	"golang.org/x/term"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
	"tidal/roll/contexts"
	"tidal/tui"
)

// A crash leaves the terminal in raw mode, and recover catches neither fatal errors nor panics
// in the goroutines of libraries. So a child process shows the screen, while the parent waits,
// restores the terminal and reports the crash.
//
// The two processes share the terminal and two pipes. The first pipe carries the child's crash
// output to the parent. The second carries no data: it is closed when the parent gets a signal or
// exits, which tells the child to exit.

const (
	screenEnv   = "TIDAL_SCREEN" // the variable that holds the parent's pid
	screenCrash = 3              // the child's descriptor for crash output
	screenLife  = 4              // the child's descriptor whose EOF requests an exit

	maxCrashBytes = 64 << 10 // limit for the printed crash output
)

// usesScreenProcess says whether a child process shows the screen. It is false on Windows, which
// cannot pass extra pipes to a child, so a single process does everything there.
const usesScreenProcess = runtime.GOOS != "windows"

// IsScreen reports whether this process is the child that `tidal top` has started to show the screen.
func IsScreen(env func(string) (string, bool)) bool {
	parent, ok := env(screenEnv)
	return ok && parent == strconv.Itoa(os.Getppid())
}

// asScreen sets up the child process that shows the screen. It sends the runtime's crash output to
// the parent, and returns a context that ends when the parent asks the child to exit.
func asScreen(ctx context.Context) (context.Context, error) {
	if !usesScreenProcess {
		return ctx, nil
	}
	syscall.CloseOnExec(screenCrash)
	syscall.CloseOnExec(screenLife)
	crash := os.NewFile(screenCrash, "crash")
	life := os.NewFile(screenLife, "life")
	if err := errors.Join(debug.SetCrashOutput(crash, debug.CrashOptions{}), crash.Close()); err != nil {
		return nil, fmt.Errorf("%s: %w", screenEnv, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { // This goroutine runs until the parent closes the pipe, or this process exits.
		_, _ = io.Copy(io.Discard, life)
		cancel()
	}()
	return ctx, nil
}

// watchScreen runs this command line again as the screen process, restores the terminal
// afterwards, and returns the child's result.
func (a *app) watchScreen(ctx context.Context, out *os.File) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	crash, crashEnd, err1 := os.Pipe()
	lifeEnd, life, err2 := os.Pipe()
	if err = errors.Join(err1, err2); err != nil {
		return err // The pipes need no cleanup, because the process is about to exit.
	}
	cmd := exec.Command(program) //nolint:gosec,noctx // this program; it is told to end, not killed
	cmd.Args = os.Args
	cmd.Env = append(os.Environ(), screenEnv+"="+strconv.Itoa(os.Getpid()))
	cmd.Stdin = a.Stdin
	cmd.Stdout = a.Stdout
	cmd.Stderr = a.Stderr
	cmd.ExtraFiles = []*os.File{crashEnd, lifeEnd}

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	before := terminalsOf(a.Stdin, out)
	err = cmd.Start()
	if err = errors.Join(err, crashEnd.Close(), lifeEnd.Close()); err != nil {
		return err
	}
	errOutput := make(chan string, 1)
	go func() { // This goroutine ends when the child exits.
		text, _ := io.ReadAll(io.LimitReader(crash, maxCrashBytes))
		_, _ = io.Copy(io.Discard, crash)
		errOutput <- string(text)
	}()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // This goroutine also ends with the child.
	cancelled := ctx.Done()
	for first := true; ; {
		select {
		case <-cancelled:
			_ = life.Close() // This asks the child to exit.
			cancelled = nil
		case s := <-signals:
			// The first signal cancels ctx, which already asks the child to exit. Only later
			// signals are forwarded to the child.
			if !first {
				_ = cmd.Process.Signal(s) // fails if the child has just exited
			}
			first = false
		case err = <-ended:
			return before.screenError(out, cmd.ProcessState, <-errOutput, err)
		}
	}
}

// screenError restores the terminal and converts the child's exit into an error.
func (ts terminals) screenError(out io.Writer, state *os.ProcessState, crash string, err error) error {
	restored := ts.restore(out)
	switch status, _ := state.Sys().(syscall.WaitStatus); {
	case crash != "":
		err = fault.WithCode(fault.Internal, errors.New("internal error: "+sanitize(crash)))
	case status.Signaled():
		err = fault.WithCode(fault.Interrupted, fmt.Errorf("the screen was ended by a signal: %s", status.Signal()))
	case state.ExitCode() > 0:
		err = fault.WithCode(fault.Code(state.ExitCode()), console.ErrReported)
	}
	return errors.Join(err, restored)
}

// terminals holds the saved state of each terminal, by descriptor.
type terminals map[int]term.State

func terminalsOf(streams ...any) terminals {
	ts := terminals{}
	for _, x := range streams {
		if f, ok := x.(*os.File); ok {
			if state, err := term.GetState(int(f.Fd())); err == nil {
				ts[int(f.Fd())] = *state
			}
		}
	}
	return ts
}

// leaveScreen resets bracketed paste, the alternate screen, the cursor and colours.
const leaveScreen = "\x1b[?2004l\x1b[?1049l\x1b[?25h\x1b[m"

// restore resets the terminals that have changed, and skips closed terminals.
func (ts terminals) restore(out io.Writer) error {
	var err error
	anyChanged := false
	for fd, before := range ts {
		if now, stateErr := term.GetState(fd); stateErr == nil && *now != before {
			anyChanged = true
			err = errors.Join(err, term.Restore(fd, &before))
		}
	}
	if anyChanged {
		_, werr := io.WriteString(out, leaveScreen)
		err = errors.Join(err, werr)
	}
	if err != nil {
		return fmt.Errorf("restore the terminal: %w", err)
	}
	return nil
}

// sanitize replaces control characters in crash output, which may contain names from users.
func sanitize(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.TrimSpace(text))
}

const (
	automaticTheme = "auto"

	// themeFileName names the file with the theme. It lies beside the operator's file, which looking must never rewrite.
	themeFileName = "theme"
	maxThemeFile  = 1 << 10 // bytes
)

// chooseTheme returns the theme of the screen. It saves a theme that was given with --theme, and returns the saved one if
// given is empty. A fault of the file is only a warning, because the screen works without it.
func (a *app) chooseTheme(given string) string {
	contextsPath, err := a.Selector().ContextsPath()
	if err != nil {
		return given
	}
	themePath := filepath.Join(filepath.Dir(contextsPath), themeFileName)
	saved, source := savedTheme(themePath, contextsPath)

	if given != "" {
		if given != saved {
			a.saveTheme(themePath, given)
		}
		return given
	}

	if saved != "" && !slices.Contains(tui.Themes(), saved) {
		a.Notef("warning: %s: there is no theme %.40q: the themes are %s", source, saved, strings.Join(tui.Themes(), ", "))
		return ""
	}

	return saved
}

// savedTheme returns the saved theme with the path of its file. Release 0.7.0 saved it in the operator's file.
func savedTheme(themePath, contextsPath string) (theme, source string) {
	if text, err := usertext.ReadFile(themePath, maxThemeFile); err == nil {
		name := strings.TrimSpace(string(text))
		return strings.ToLower(name), themePath
	}

	if !contexts.IsContexts(contextsPath) {
		return "", ""
	}

	file, _ := contexts.ReadContexts(contextsPath) // The file is empty after an error, which the choice of a cluster reports.
	return strings.ToLower(file.Theme), contextsPath
}

func (a *app) saveTheme(path, theme string) {
	if err := files.Replace(path, []byte(theme+"\n"), files.Private); err != nil {
		a.Notef("warning: the theme is not saved: %v", err)
		return
	}
	a.Notef("the theme %s is saved in %s", theme, path)
}
