package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
)

const (
	killDelay  = 2 * time.Second // the time between SIGTERM and SIGKILL
	outputKept = 64 << 10        // bytes kept from the end of the output
)

// OutputShown is the number of bytes of a command's output that a message shows.
const OutputShown = 500

// CommandError is the failure of an operator's command. The node may have restarted nevertheless.
type CommandError struct {
	Command string
	Output  string // the end of stdout, then the end of stderr
	Stderr  string // the end of stderr alone
	Err     error
}

// Error returns the command, the cause and the end of the output.
func (e *CommandError) Error() string {
	errOutput := strings.TrimSpace(e.Output)
	if errOutput == "" {
		return fmt.Sprintf("%s: %v", e.Command, e.Err)
	}
	return fmt.Sprintf("%s: %v: %s", e.Command, e.Err, errOutput[max(0, len(errOutput)-OutputShown):])
}

// Unwrap returns the cause.
func (e *CommandError) Unwrap() error { return e.Err }

// Exit returns a short form of the error: the exit code and the last line of output.
func (e *CommandError) Exit() string {
	how := e.Err.Error()
	if code := ExitCodeOf(e); code != NoExitCode {
		how = fmt.Sprintf("exit %d", code)
	}
	if last := shelltext.LastLine(e.Output); last != "" {
		how += ": " + last
	}
	return how
}

// Process is an external command with a time limit.
type Process struct {
	Argv  []string
	Env   []string // KEY=value pairs that the command gets besides the caller's environment
	Limit time.Duration
	Input string // Input is the text that the command gets on stdin.
	// StdoutKept is the number of bytes that Run keeps from the end of stdout. Zero means 64 KiB.
	StdoutKept int
	// Program is the file to run. If it is empty, Argv[0] names that file.
	Program string
	// Secrets are hidden in the output that an error has.
	Secrets Secrets
	// MayStopNode is set if the locks of the roll must last as long as this command does. See WithGuard.
	MayStopNode bool
	// InForeground keeps the command in the caller's process group, so that Ctrl-C ends it, and a helper of ssh may ask
	// a question on the terminal. A timeout then kills it at once, but not its children.
	InForeground bool
}

// Shell runs an operator's command with /bin/sh, and kills it after limit. env is added to its environment. See
// Process.Run for the details.
func Shell(ctx context.Context, limit time.Duration, command string, env ...string) error {
	return Process{Env: env, Limit: limit, MayStopNode: true}.RunShell(ctx, command)
}

// RunShell runs an operator's command with /bin/sh, in place of Argv.
func (p Process) RunShell(ctx context.Context, command string) error {
	p.Argv = []string{"/bin/sh", "-c", command}
	p.Secrets = p.Secrets.WithThoseOfEnvironment()

	_, err := p.Run(ctx)
	if failed, ok := errors.AsType[*CommandError](err); ok {
		failed.Command = command
	}
	return err
}

// Run runs the command, and returns the end of its stdout. Stderr appears only
// in the error, so that warnings do not change a probe's answer. Unless InForeground is set, the command
// has its own process group: Ctrl-C does not reach it, and a timeout kills its children too. The error is
// a *CommandError.
func (p Process) Run(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, p.Limit, fmt.Errorf("it did not end within %s", p.Limit))
	defer cancel()

	started, err := p.guarded(ctx)
	if err != nil {
		return "", &CommandError{Command: shelltext.Join(p.Argv), Err: err}
	}

	out := lastBytes{limit: cmp.Or(p.StdoutKept, outputKept)}
	errOutput := lastBytes{limit: outputKept}
	cmd := p.command(ctx, append([]string{cmp.Or(started.Program, started.Argv[0])}, started.Argv[1:]...))
	if started.Program != "" {
		cmd.Args[0] = started.Argv[0]
	}
	cmd.Stdout = &out
	cmd.Stderr = &errOutput
	cmd.Env = append(os.Environ(), started.Env...)
	if p.Input != "" {
		cmd.Stdin = strings.NewReader(p.Input)
	}

	err = cmd.Run()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
		if cmd.Process != nil && !p.InForeground {
			killGroup(cmd.Process)
		}
	}

	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return string(out.kept), nil
	}
	// The order of the two pipes is unknown. Stderr goes last, since it usually has the cause.
	return string(out.kept), &CommandError{
		Command: shelltext.Join(p.Argv),
		Output:  withNewline(out.without(p.Secrets)) + errOutput.without(p.Secrets),
		Stderr:  errOutput.without(p.Secrets),
		Err:     err,
	}
}

// command returns the command that starts argv. Its WaitDelay also limits the wait for child processes that keep the
// pipes open, as a ControlMaster of ssh does.
func (p Process) command(ctx context.Context, argv []string) *exec.Cmd {
	if p.InForeground {
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...) //nolint:gosec // the operator's own command
		cmd.WaitDelay = time.Second
		return cmd
	}

	cmd := groupCommand(ctx, argv)
	cmd.WaitDelay = killDelay
	return cmd
}

// withNewline appends a newline to a text, unless it is empty or already ends with one.
func withNewline(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// lastBytes is a writer that keeps the end of what it gets.
type lastBytes struct {
	kept  []byte
	limit int
}

// Write implements io.Writer.
func (l *lastBytes) Write(p []byte) (int, error) {
	b := l.kept
	b = append(b, p[max(0, len(p)-l.limit):]...)
	if n := len(b) - l.limit; n > 0 {
		b = append(b[:0], b[n:]...)
	}
	l.kept = b
	return len(p), nil
}

// without returns the kept text, with the secrets hidden.
func (l *lastBytes) without(secrets Secrets) string {
	if len(l.kept) == l.limit {
		return secrets.hideInEndOf(string(l.kept))
	}
	return secrets.Hide(string(l.kept))
}

// CheckWord returns an error if word is not safe to insert for a placeholder in a command. The
// parameter what names the word in that error. Special characters are refused rather than quoted,
// because with ssh the remote shell parses the words a second time. A leading dash is refused
// because it would make the word an option.
func CheckWord(what, word string) error {
	if word == "" {
		return fmt.Errorf("%s is empty", what)
	}
	if strings.HasPrefix(word, "-") {
		return fmt.Errorf("%s is %q: it would be taken for an option", what, word)
	}
	for _, r := range word {
		if shelltext.NeedsQuoting(r) {
			return fmt.Errorf("%s is %q: a shell would interpret %q; only letters, digits and @%%_+=:,./- are allowed", what, word, r)
		}
	}
	return nil
}

// These results of ExitCodeOf show that a command has not ended by itself on its machine.
const (
	ExitOfSSH  = 255 // ssh reports a failure of its own.
	NoExitCode = -1  // The command has not started, has run out of time, or has died of a signal.
)

// ExitCodeOf returns the exit code in the error of a command, or NoExitCode.
func ExitCodeOf(err error) int {
	if ended, hasExited := errors.AsType[*exec.ExitError](err); hasExited {
		return ended.ExitCode()
	}
	return NoExitCode
}
