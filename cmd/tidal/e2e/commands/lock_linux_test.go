package commands_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// lockShell is an interactive shell in which $L runs a command under a lock, and $TRY fails while that lock is held.
type lockShell struct {
	*terminal

	since int // of the last keys
}

// press types keys, and waits for a text. The shell's echo of a line must not have that text.
func (s *lockShell) press(keys, want string) {
	s.t.Helper()
	s.since = s.written()
	s.keys(keys)
	s.sees(s.since, want)
}

func (s *lockShell) isHeld() {
	s.t.Helper()
	s.press("$TRY true || echo is-$((1))-held\n", "is-1-held")
}

func (s *lockShell) isFreed() {
	s.t.Helper()
	s.press("$L echo is-$((1))-free\n", "is-1-free")
}

// lockUses returns ordinary uses of a lock on a terminal.
func lockUses() map[string]func(*lockShell) {
	const asks = `sh -c 'echo $$ >pid; echo asks-$((1)); read x; echo got-$x; exit 7'`
	// The shell reports a job as stopped before all of its processes are, and one that still reads takes the next key.
	const awaitsStop = `until grep -q ') T ' /proc/$(<pid)/stat; do sleep 0.05; done; echo stops-$((1))`
	// A signal can arrive twice until the guard has left the job. Under flock there is neither a guard nor a witness.
	const countsInterrupts = `trap "echo >>count" INT; read _ _ _ _ job _ </proc/$$/stat; ` +
		`while grep -q "(lock-guard) . [0-9]* $job " /proc/$PPID/stat; do sleep 0.05; done; `
	const findsWitness = `witness=$(grep -ls "(lock-witness) . [0-9]* $job " /proc/[0-9]*/stat | cut -d/ -f3); `
	const awaitsInterrupt = `(echo runs-$((1)); exec sleep 60); `
	const awaitsSecondInterrupt = `sleep 0.5 & wait; echo ends-$((1))`
	return map[string]func(*lockShell){
		"prompt": func(s *lockShell) {
			s.press("$L "+asks+"; echo code-$?\n", "asks-1")
			s.press("yes\n", "got-yes\r\ncode-7")
		},
		"pager": func(s *lockShell) {
			s.press(`$L sh -c 'echo 1; cat fifo' | sh -c 'read l; echo page-$l; read k </dev/tty; echo $k >fifo; sed s/^/rest-/'`+"\n", "page-1")
			s.press("q\n", "rest-q")
		},
		"suspended for longer than the lease": func(s *lockShell) {
			s.press("$L "+asks+"; "+awaitsStop+"\n", "asks-1")
			s.press("\x1a", "stops-1")
			s.isHeld()
			s.press("fg\nyes\n", "got-yes")
		},
		"read in the background": func(s *lockShell) {
			s.press("set -b; $L "+asks+" &\n", "Stopped")
			s.press("fg\nyes\n", "got-yes")
		},
		"Ctrl-C in a script": func(s *lockShell) {
			s.press(`bash -c '$L sh -c "echo runs-$((1)); exec sleep 60"; touch next'`+"\n", "runs-1")
			s.press("\x03", "^C")
			s.press("echo code-$?-$(ls)\n", "code-130-fifo\r")
		},
		"Ctrl-C arrives once": func(s *lockShell) {
			s.press("$L sh -c '"+countsInterrupts+awaitsInterrupt+awaitsSecondInterrupt+"'\n", "runs-1")
			s.press("\x03", "ends-1")
			s.press("echo count-$(wc -l <count)\n", "count-1")
		},
		"Ctrl-C arrives once if a busy machine delays the witness": func(s *lockShell) {
			const stopsWitness = `for pid in $witness; do kill -STOP $pid; done; `
			const resumesWitnessLate = `sleep 0.4; for pid in $witness; do kill -CONT $pid; done; `
			script := countsInterrupts + findsWitness + stopsWitness + awaitsInterrupt + resumesWitnessLate + awaitsSecondInterrupt

			s.press("$L sh -c '"+script+"'\n", "runs-1")
			s.press("\x03", "ends-1")
			s.press("echo count-$(wc -l <count)\n", "count-1")
		},
		"Ctrl-C beside a script's background job": func(s *lockShell) {
			s.press(`sh -c '$L sh -c "echo runs-$((1)); cat fifo" & wait'`+"\n", "runs-1")
			s.press("\x03", "^C")
			s.press("echo lives-$((1)) >fifo\n", "lives-1")
		},
		"signal to a waiter": func(s *lockShell) {
			s.press("$L sh -c 'echo runs-$((1)); cat fifo' &\n", "runs-1")
			s.press("timeout -k 9 -s ALRM --preserve-status 3 $L true; echo code-$?; echo >fifo\n", "code-142")
		},
		"script without an interpreter, in the current directory": func(s *lockShell) {
			s.press("echo 'echo got-$1' >job; chmod +x job; PATH=.:$PATH $L job it\n", "got-it")
		},
		"killed job": func(s *lockShell) {
			s.press("$L sh -c 'echo runs-$((1)); cat fifo; true' &\n", "runs-1")
			s.press("kill %1; wait %1; echo code-$?\n", "code-143")
		},
		"redirections": func(s *lockShell) {
			s.press(`echo a | $L sh -c 'cat - "$0" /dev/fd/3; echo d >&4' <(echo b) 3< <(echo c) 4>&1 | tr -d '\n'`+"\n", "abcd")
		},
		"process that outlives the command": func(s *lockShell) {
			s.press(`echo code-$($L sh -c 'setsid cat fifo >/dev/null 2>&1 & exit 3' 2>&1 | cat >/dev/null; echo $PIPESTATUS)`+"\n", "code-3")
			s.isHeld()
			s.keys("echo >fifo\n")
		},
	}
}

func TestLockBehavesAsFlockOnATerminal(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.AppClient(t)
	n := 0
	for use, run := range lockUses() {
		n++
		file, tidal := filepath.Join(t.TempDir(), "lock"), strings.Join(c.AsAdmin(rig.Binary(t), "lock", "app", strconv.Itoa(n), "--ttl", "3s"), " ")
		for program, env := range map[string][]string{
			"flock": {"L=flock " + file, "TRY=flock -w 0.1 " + file},
			"tidal": {"L=" + tidal + " --", "TRY=" + tidal + " --max-wait 4s --"},
		} {
			t.Run(use+"/"+program, func(t *testing.T) {
				t.Parallel()
				for _, needed := range []string{"bash", "flock", "setsid"} {
					if _, err := exec.LookPath(needed); err != nil {
						t.Skip(err)
					}
				}
				s := &lockShell{terminal: openTerminal(t, append(env, "HISTFILE=/dev/null"), "env", "--default-signal", "-C", t.TempDir(), "bash", "--norc", "--noediting", "-i")}
				s.press("mkfifo fifo; echo ready-$((1))\n", "ready-1")
				run(s)
				s.isFreed()
			})
		}
	}
}

// heldLock is `tidal lock` with a shell, whose worker has a session of its own.
type heldLock struct {
	*rig.Background

	guard, worker int
}

func holdLock(t *testing.T, c *rig.Cluster, name string) heldLock {
	t.Helper()
	const worker = `trap "echo stopping" TERM; trap "echo worker got USR1" USR1; echo $$ holds; while :; do sleep 0.05; done`
	h := heldLock{Background: rig.StartBackground(t, c.LockCommand(t, name+" --ttl 3s", `trap "echo shell got USR1" USR1; printf "$PPID "; setsid sh -c '`+worker+`' & while ! wait; do :; done`))}
	h.Prints(t, "holds")
	if _, err := fmt.Sscan(h.Output(), &h.guard, &h.worker); err != nil {
		t.Fatal(h.Output(), err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			_ = syscall.Kill(h.worker, syscall.SIGKILL)
		}
	})
	return h
}

func TestNoProcessOfACommandRunsWithoutItsLock(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	if _, err := exec.LookPath("setsid"); err != nil {
		t.Skip(err)
	}
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.AppClient(t)
	for name, test := range map[string]struct {
		toGuard bool
		signal  syscall.Signal
		keeps   bool
	}{
		"terminated": {false, syscall.SIGTERM, true}, "stopped": {false, syscall.SIGSTOP, true}, "killed": {false, syscall.SIGKILL, false},
		"guard-stopped": {true, syscall.SIGSTOP, true}, "guard-killed": {true, syscall.SIGKILL, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := holdLock(t, c, name)
			target := h.Cmd.Process.Pid
			_ = syscall.Kill(target, syscall.SIGUSR1)
			h.Prints(t, "shell got USR1")
			if test.toGuard {
				target = h.guard
			}
			_ = syscall.Kill(target, test.signal)
			if test.keeps {
				c.Admin(t, 9, "lock app "+name+" --max-wait 4s -- true")
				_ = syscall.Kill(h.worker, syscall.SIGKILL)
			}
			c.Admin(t, 0, "lock app "+name+" -- true")
			if _, err := os.Stat(fmt.Sprint("/proc/", h.worker, "/cwd")); !errors.Is(err, os.ErrNotExist) || strings.Contains(h.Output(), "worker got") {
				t.Errorf("the worker outlives the lock, or has got the command's signal: %v\n%s", err, h.Output())
			}
		})
	}
}
