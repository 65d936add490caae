package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/remote"
)

const (
	scriptTimeout = 3 * time.Minute // for one script, which may wait for the cluster
	// These marks enclose a script's output, because a login shell may print before and after it.
	outputMark = "tidal-output-follows\n"
	endMark    = "tidal-output-ends\n"
)

// asRoot returns a script that runs another as root, and stops at its first failure. printf is built into sh, so the
// script, which may hold a token, is in no process's arguments.
func asRoot(script string) string {
	// The braces make sh read the whole script before a command in it can read stdin.
	inner := "PATH=$PATH:/usr/sbin:/sbin\ncd /\nprintf %s " + shelltext.Quote(outputMark) + "\n{\n" + script + "\n} </dev/null\n"
	return `root='sudo -n'; [ "$(id -u)" != 0 ] || root=` + "\nprintf %s " + shelltext.Quote(inner) + " | $root sh -eu && printf %s " + shelltext.Quote(endMark) + "\n"
}

// Script is work for a machine.
type Script struct {
	Login string // destination for ssh
	Task  string // names the node and the work, for errors
	Text  string
}

// Runner runs a script as root, and returns its output.
type Runner func(ctx context.Context, s Script) (string, error)

func (h *host) run(ctx context.Context, what, script string) (string, error) {
	return h.ssh(ctx, Script{Login: h.login, Task: h.String() + ": " + what, Text: script})
}

// SSH is the Runner that uses the system's ssh. The script goes through stdin, so that the login shell does not matter.
func SSH(ctx context.Context, s Script) (string, error) {
	began := time.Now()
	stdout, err := remote.Process{
		// The argument -- keeps the destination from being an option.
		Argv:         slices.Concat([]string{"ssh"}, strings.Fields(remote.Unattended), []string{"-T", "--", s.Login, "sh"}),
		Limit:        scriptTimeout,
		Input:        asRoot(s.Text),
		StdoutKept:   math.MaxInt,
		InForeground: true,
	}.Run(ctx)

	_, output, hasRun := strings.Cut(stdout, outputMark)
	output, _, _ = strings.Cut(output, endMark)
	failed, hasFailed := errors.AsType[*remote.CommandError](err)

	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case !hasFailed && hasRun:
		return output, nil
	case !hasFailed:
		return "", fmt.Errorf("%s: the login runs no shell", s.Task)
	}

	failure := fmt.Errorf("%s: %s", s.Task, cmp.Or(lastLines(failed.Stderr), failed.Err.Error()))
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return "", fault.WithHint(fault.WithCode(fault.Config, errors.New("this machine has no ssh")), "install the OpenSSH client")
	case time.Since(began) >= scriptTimeout:
		return "", fault.WithCode(fault.Unreachable, fmt.Errorf("%s: no result within %s", s.Task, scriptTimeout))
	case remote.ExitCodeOf(err) == remote.ExitOfSSH:
		return "", fault.WithHint(fault.WithCode(fault.Unreachable, failure), "`ssh "+s.Login+"` must log in without a question: accept its host key, and use a key or an agent")
	case !hasRun && strings.Contains(failed.Stderr, "must have a tty"):
		return "", fault.WithHint(fault.WithCode(fault.Auth, failure), "sudo has requiretty there: add `Defaults:USER !requiretty` with visudo, or log in as root")
	case !hasRun:
		return "", fault.WithHint(fault.WithCode(fault.Auth, failure), "log in as root, or as a user who may use sudo without a password")
	}
	return "", failure
}

// lastLines returns the end of a program's messages.
func lastLines(text string) string {
	const most = 8
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(text, "\r", "")), "\n")
	return strings.Join(lines[max(0, len(lines)-most):], "\n")
}

// onEach calls f for all hosts at once, and returns all errors.
func onEach(all []*host, f func(*host) error) error {
	errs := make([]error, len(all))
	var running sync.WaitGroup
	for i, h := range all {
		running.Go(func() { errs[i] = f(h) })
	}
	running.Wait()
	return errors.Join(errs...)
}
