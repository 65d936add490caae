package machine

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
)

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

	ended, hasExited := errors.AsType[*exec.ExitError](result.Err)
	hasAnswered := hasExited && (ended.ExitCode() == exitYes || ended.ExitCode() == exitNo)
	if !hasAnswered && strings.Contains(result.FailureOutput, "Unmatched '") {
		return false, "", errLoginShell
	}
	if !hasAnswered {
		return false, "", errors.New(result.FailureSummary)
	}
	return ended.ExitCode() == exitYes, enclosedAnswer(result.Stdout), nil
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
