package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"tidal/cmd/tidal/e2e/tier"
)

// outcome is the verdict on a test.
type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "failed"
	skipped outcome = "skipped"  // the test, or a subtest, lacked something
	tooLong outcome = "too long" // the test left its work to a longer run
)

// result is the end of a top-level test, or of a package.
type result struct {
	pkg     string
	test    string // "" for the package
	outcome outcome
	grows   bool // the test does more in a higher tier
	seconds float64
	reason  string // of a skip
	output  string // that of a test includes its subtests
	// clues are the lines of the output that may say why the test has failed.
	clues []string
}

// goTest is a call of `go test`.
type goTest struct {
	dir   string
	tier  tier.Tier
	race  bool
	seeds string // for the generated tests; "": those of the tier
	args  []string
}

// run passes each result to report as soon as it is known.
func (g goTest) run(ctx context.Context, report func(result)) error {
	args := []string{"test", "-json", "-vet=off", "-run=", "-skip="} // whatever GOFLAGS says
	args = append(args, "-tags="+faultsTag)
	env := []string{tier.Variable + "=" + string(g.tier), "CGO_ENABLED=0"}
	if g.seeds != "" {
		env = append(env, tier.SeedsVariable+"="+g.seeds)
	}
	if g.race {
		// Go 1.26 runs all timers of a synctest bubble in one race context, and the detector crashes when two threads
		// run timers at once. So the tests get one processor.
		args = append(args, "-race", "-cpu=1")
		env = append(env, "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0")
	}
	cmd := command(ctx, g.dir, "go", append(args, g.args...)...)
	cmd.Env = append(cmd.Env, env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err = cmd.Start(); err != nil {
		return err
	}
	events := &eventReader{report: report, open: map[testID]*openTest{}}
	for lines := bufio.NewReader(stdout); err == nil; {
		var line []byte
		line, err = lines.ReadBytes('\n')
		events.read(line)
	}
	if err = cmd.Wait(); err != nil {
		return fmt.Errorf("go test: %w\n%s%s", err, &events.other, &stderr)
	}
	return nil
}

// command returns a command that ends with ctx, together with its children. Its environment lacks the variables that would
// make it test another binary, or less.
func command(ctx context.Context, dir, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "TIDAL_") || strings.HasPrefix(variable, "MAKEFLAGS=")
	})
	// The tests allocate much, and collecting less often saves time. The harness keeps this from real nodes.
	cmd.Env = append(cmd.Env, "GOGC=400")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = time.Minute
	return cmd
}
