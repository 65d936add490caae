package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
	"tidal/roll/remote"
)

// These are the beginnings of the commands that reach a machine. No placeholder is passed to the remote shell, and
// the argument "--" keeps ssh from taking a host name for an option.
const (
	sshAsUser = PresetLogin + " "
	sshAsRoot = PresetLogin + " sudo "
)

// PresetLogin begins a command on a machine, as the presets reach it.
const PresetLogin = "ssh " + remote.Unattended + " -- {host}"

var (
	errNoLogin = errors.New("tidal knows no ssh login to the nodes, because the recipe restarts them in a way of its own")
	errNoUnit  = errors.New("the recipe restarts no systemd unit")
)

// Shell runs commands for one node, on the operator's machine.
type Shell interface {
	// Fill replaces placeholders such as {host} with the node's values. It fails if those are not safe in a shell.
	Fill(command string) (line string, _ error)
	// Run runs a line as it is, and kills it after limit.
	Run(ctx context.Context, line string, limit time.Duration) Result
}

// Result says how a command has ended.
type Result struct {
	Stdout string
	// Err is nil if the command has succeeded. It wraps an *exec.ExitError if the command has ended by itself.
	Err error
	// FailureOutput has the stdout and the stderr of a command that has failed.
	FailureOutput string
	// FailureSummary describes that failure in one short line.
	FailureSummary string
}

// Machine is the machine of one node.
type Machine struct {
	shell Shell
	// asUser and asRoot begin a command on the machine. They are empty if tidal cannot log in.
	asUser, asRoot string
	// unit is the systemd unit of another system's node, or "".
	unit string
}

// New returns the machine that the commands of a shell reach. It does not contact the machine.
func New(shell Shell) Machine { return Machine{shell: shell, asUser: sshAsUser, asRoot: sshAsRoot} }

// OfRecipe is like New, for a node of another system. login begins a command on its machine, such as "{ssh}". unit is
// the node's systemd unit, and may be empty.
func OfRecipe(shell Shell, login, unit string) Machine {
	return Machine{shell: shell, asUser: login + " ", asRoot: login + " sudo -n ", unit: unit}
}

// WithoutLogin returns a machine that tidal cannot reach, so that each question fails with that reason.
func WithoutLogin() Machine { return Machine{} }

// fill completes a command that begins with asUser or asRoot.
func (m Machine) fill(command string) (string, error) {
	if m.shell == nil {
		return "", errNoLogin
	}
	return m.shell.Fill(command)
}

func (m Machine) checkHasUnit() error {
	switch {
	case m.shell == nil:
		return errNoLogin
	case m.unit == "":
		return errNoUnit
	}
	return nil
}

// The scripts answer with these exit codes, because sudo and the package managers also exit with 1 when
// they fail.
const (
	exitYes = 10
	exitNo  = 11
)

const (
	scriptLimit      = 10 * time.Minute // It allows for the download of the package lists.
	quickScriptLimit = 20 * time.Second
)

// longestAnswer allows for the files of settings that ReadInputs reads.
const longestAnswer = 16 << 20

// These lines enclose a script's answer, because a login shell or sudo may print a greeting or a warning around it.
const (
	answerBegins = "tidal: the answer begins"
	answerEnds   = "tidal: the answer ends"
)

// errLoginShell is the cause if the shell has ended a quoted script at its first line.
var errLoginShell = errors.New("the login shell of ssh's user is csh, which cannot pass a script on; use bash or sh")

// enclosingAnswer returns a script that runs the given one, and prints its answer between those lines.
func enclosingAnswer(script string) string {
	return fmt.Sprintf(`answer() {
%s
}
output=$(answer "$@")
code=$?
case $code in %d | %d) printf '\n%%s\n' '%s' "$output" '%s' ;; *) echo "$output" ;; esac
exit $code`, strings.TrimSpace(script), exitYes, exitNo, answerBegins, answerEnds)
}

// enclosedAnswer returns the part of an output that the script has printed.
func enclosedAnswer(output string) string {
	if _, rest, hasBeginning := strings.Cut(output, answerBegins); hasBeginning {
		output = rest
	}
	answer, _, _ := strings.Cut(output, answerEnds)
	return strings.TrimSpace(answer)
}

// askScript runs a script as root on the machine. It returns the script's answer and its output.
func (m Machine) askScript(ctx context.Context, script string, arguments ...string) (isYes bool, output string, _ error) {
	return m.askScriptWithin(ctx, scriptLimit, script, arguments...)
}

func (m Machine) askScriptWithin(ctx context.Context, limit time.Duration, script string, arguments ...string) (isYes bool, output string, _ error) {
	line, err := m.scriptLine(enclosingAnswer(script), arguments)
	if err != nil {
		return false, "", err
	}

	result := m.shell.Run(ctx, line, limit)
	if result.Err == nil {
		return false, "", errors.New("its machine has not run the question, as with a forced command of ssh")
	}

	exitCode := remote.ExitCodeOf(result.Err)
	hasAnswered := exitCode == exitYes || exitCode == exitNo
	if !hasAnswered && strings.Contains(result.FailureOutput, "Unmatched '") {
		return false, "", errLoginShell
	}
	// A part of an answer may hold secrets, which the summary would show.
	if !hasAnswered && strings.Contains(result.Stdout, answerBegins) {
		return false, "", errors.New("the answer of its machine was cut off")
	}
	if !hasAnswered {
		return false, "", errors.New(result.FailureSummary)
	}
	return exitCode == exitYes, enclosedAnswer(result.Stdout), nil
}

// scriptLine returns the local command that runs a script as root on the machine.
func (m Machine) scriptLine(script string, arguments []string) (string, error) {
	// Only the login is filled, because the braces in a script are no placeholders.
	login, err := m.fill(m.asRoot)
	if err != nil {
		return "", err
	}

	remoteCommand := shelltext.Join(slices.Concat([]string{"sh", "-c", script, "sh"}, arguments))
	return login + shelltext.QuoteAlways(remoteCommand), nil
}

// LocalShell implements Shell with /bin/sh.
type LocalShell struct {
	// Placeholders does the work of Fill.
	Placeholders func(command string) (line string, _ error)
	// Process has the settings of each command, except for its arguments and its limit.
	Process remote.Process
	// Summarize returns Result.FailureSummary.
	Summarize func(failed *remote.CommandError) string
}

// Fill implements Shell.
func (s LocalShell) Fill(command string) (string, error) { return s.Placeholders(command) }

// Run implements Shell. The error in its result is a *remote.CommandError.
func (s LocalShell) Run(ctx context.Context, line string, limit time.Duration) Result {
	process := s.Process
	process.Argv = []string{"/bin/sh", "-c", line}
	process.Limit = limit
	process.StdoutKept = longestAnswer
	stdout, err := process.Run(ctx)

	result := Result{Stdout: stdout, Err: err}
	if failed, hasFailed := errors.AsType[*remote.CommandError](err); hasFailed {
		result.FailureOutput = failed.Output
		result.FailureSummary = s.Summarize(failed)
	}
	return result
}
