package binaries

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

const (
	checkTimeout = 10 * time.Second // for one run of another binary
	checkOutput  = 4 << 10          // bytes of its output that are shown
)

// errCheckTimeout says nothing about the binary: on a busy machine, a child process waits for the node.
var errCheckTimeout = fmt.Errorf("the binary did not finish in time; the machine may be too busy: %w", context.DeadlineExceeded)

// checkProgram runs the program with this process's arguments and --check.
func checkProgram(ctx context.Context, program string, args, environ []string) error {
	_, err := runProgram(ctx, program, environ, append([]string{"--check"}, args[min(1, len(args)):]...)...)
	return err
}

// childNice is the nice value of child processes: client requests come first.
const childNice = 10

// runProgram runs a program and returns its stdout. The error contains its stderr.
func runProgram(ctx context.Context, program string, environ []string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...) //nolint:gosec // this program, or one that an admin sent
	cmd.Env = environ
	cmd.WaitDelay = time.Second
	var answer, out bytes.Buffer
	cmd.Stdout = &answer
	cmd.Stderr = &out
	began := time.Now()
	err := cmd.Start()
	if err == nil {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, childNice) // fails if the child has exited
		err = cmd.Wait()
	}
	if err == nil {
		return answer.Bytes(), nil
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return nil, fmt.Errorf("%w (stopped after %v)", errCheckTimeout, time.Since(began).Round(100*time.Millisecond))
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("the check was interrupted: %w", ctx.Err())
	}
	errOutput := strings.TrimPrefix(strings.TrimSpace(out.String()), "tidal: ")
	if len(errOutput) > checkOutput {
		errOutput = errOutput[:checkOutput] + "…"
	}
	if errOutput == "" {
		return nil, fmt.Errorf("%s: %w", program, err)
	}
	return nil, fmt.Errorf("%s (%s: %w)", errOutput, program, err)
}
