package binaries

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"tidal/node/api"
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

// childNice is the nice value of child processes. Client requests come first, but at 10 a child gets a tenth of another
// process's share, so that its check can run out of time on a saturated machine.
const childNice = 2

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

// CheckCallingNode returns an error if this process is the check of a node's next binary, and that node is too old to
// restart with this one. The node cannot know that itself, and this is the last moment before a roll stops it.
//
// Nodes do not say who they are, so this asks the binary of the parent process. If that fails, the handshake between
// the nodes still refuses the mix.
func CheckCallingNode(ctx context.Context, node string, environ []string) error {
	parent := fmt.Sprintf("/proc/%d/exe", os.Getppid())
	if !isOtherBuildOfTidal(parent) {
		return nil
	}

	var release api.Release
	answer, err := runProgram(ctx, parent, environ, "version", "-o", "json")
	if err != nil || json.Unmarshal(answer, &release) != nil {
		return nil //nolint:nilerr // An unknown version is no reason to refuse a restart.
	}
	return api.CheckNodeRelease(node, release.Version)
}

// isOtherBuildOfTidal reads a binary without running it, because the parent may as well be a shell or a supervisor.
func isOtherBuildOfTidal(path string) bool {
	own, hasBuildInfo := debug.ReadBuildInfo()
	other, err := buildinfo.ReadFile(path)
	if !hasBuildInfo || err != nil || other.Path != own.Path {
		return false
	}

	ownFile, ownErr := os.Stat("/proc/self/exe")
	otherFile, otherErr := os.Stat(path)
	return ownErr == nil && otherErr == nil && !os.SameFile(ownFile, otherFile)
}
