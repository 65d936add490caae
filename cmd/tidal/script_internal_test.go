package main

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"tidal/node/kit/fault"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"tidal": main, "lock-guard": main, "lock-witness": main, "roll-guard": main})
}

// This test runs the command-line sessions in testdata/script/*.txtar.
func TestScriptedSessionsPrintExpectedOutput(t *testing.T) {
	heedSignals(t)
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("HOME", e.WorkDir)
			e.Defer(func() { stopFleets(t, e.WorkDir) })
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits":  exits,
			"occupy": occupy,
			"await":  await,
			"bytes":  writeBytes,
		},
	})
}

// heedSignals keeps child processes from inheriting an ignored SIGHUP or SIGINT, as they would
// under nohup or in a background job.
func heedSignals(t *testing.T) {
	t.Helper()
	for _, s := range []os.Signal{syscall.SIGHUP, os.Interrupt} {
		if signal.Ignored(s) {
			caught := make(chan os.Signal, 1) // what is caught here is not ignored by children
			signal.Notify(caught, s)
			t.Cleanup(func() { signal.Stop(caught) })
		}
	}
}

// stopFleets stops the dev clusters that a failed script left running.
func stopFleets(t *testing.T, dir string) {
	t.Helper()
	states, err := filepath.Glob(filepath.Join(dir, "*", "dev.json"))
	if err != nil {
		t.Error(err)
	}
	for _, state := range states {
		cmd := exec.Command("tidal", "dev", "stop", "--dir", filepath.Dir(state))
		// A script may have damaged dev.json on purpose.
		if out, err := cmd.CombinedOutput(); err != nil && cmd.ProcessState.ExitCode() != int(fault.Config) {
			t.Errorf("%v: %v\n%s", cmd, err, out)
		}
	}
}

// exits runs a command and wants it to end with a code: exits CODE PROGRAM [ARGS].
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE PROGRAM [ARGS]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("exit code %d, want %d", got, want)
	}
}

// writeBytes makes a file of any bytes, written as in a Go string: bytes FILE TEXT.
func writeBytes(ts *testscript.TestScript, _ bool, args []string) {
	text, err := strconv.Unquote(`"` + strings.ReplaceAll(args[1], `"`, `\"`) + `"`)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(text), 0o600))
}

// occupy listens on the port of the first node in a dev.json: occupy FILE.
func occupy(ts *testscript.TestScript, _ bool, args []string) {
	var state struct{ Nodes []struct{ Port int } }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[0])), &state))
	l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(state.Nodes[0].Port))
	ts.Check(err)
	ts.Defer(func() { ts.Check(l.Close()) })
}

// await waits until a file is there: await FILE.
func await(ts *testscript.TestScript, _ bool, args []string) {
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	for {
		if _, err := os.Stat(ts.MkAbs(args[0])); err == nil {
			return
		}
		select {
		case <-look.C:
		case <-deadline.C:
			ts.Fatalf("%s did not appear", args[0])
		}
	}
}
