package binaries

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"tidal/node/rules/trial"
)

// TrialEnv passes a handover, as JSON, to a binary on trial and to its guard. The name lacks the
// prefix TIDAL_, which belongs to configuration keys.
const TrialEnv = "_TIDAL_TRIAL"

// maxTrialLog is the size in bytes at which the log of a trial starts anew.
const maxTrialLog = 1 << 20

// handover is the message from the old binary to the new one. It passes between releases, so fields may
// only be added.
type handover struct {
	Terms     trial.Terms `json:"terms"`
	Installed string      `json:"installed"` // the node's path, which holds the old binary
	Folder    string      `json:"folder"`
	NodePID   int         `json:"node_pid"`

	// The guard itself gets none of the following fields.
	GuardPID  int `json:"guard_pid,omitempty"`
	GuardPipe int `json:"guard_pipe,omitempty"` // the descriptor for reports of progress
	Stderr    int `json:"stderr,omitempty"`     // the descriptor of the node's real standard error
}

// variable returns the handover as an entry of an environment.
func (h handover) variable() (string, error) {
	text, err := json.Marshal(h)
	return TrialEnv + "=" + string(text), err
}

func readHandover(env func(string) (string, bool)) (h handover, found bool) {
	text, _ := env(TrialEnv)
	err := json.Unmarshal([]byte(text), &h)
	return h, err == nil && h.NodePID > 0
}

// NextProgram returns the path of the binary that the next incarnation runs.
func (t *Trials) NextProgram() string {
	if t.next == nil {
		return t.path
	}
	return t.binary()
}

// Exec calls exec with the program of the next incarnation, and with further entries for its
// environment. Like exec, it returns only after a failure.
//
// A binary on trial starts with its standard error in the trial's log, until it calls Resume. So
// the log also explains a crash that precedes main.
func (t *Trials) Exec(exec func(program string, environ ...string) error) error {
	if t.next == nil {
		return exec(t.path)
	}

	given := t.next.handover
	var err error
	// A duplicate, unlike the original, survives the exec.
	if given.GuardPipe, err = syscall.Dup(int(t.next.pipe.Fd())); err != nil {
		return fmt.Errorf("keep the pipe to the guard: %w", err)
	}
	if given.Stderr, err = syscall.Dup(syscall.Stderr); err != nil {
		return fmt.Errorf("keep the standard error: %w", err)
	}
	variable, err := given.variable()
	if err != nil {
		return err
	}

	log, err := openTrialLog(t.folder)
	if err != nil {
		return err
	}
	if err = unix.Dup2(int(log.Fd()), syscall.Stderr); err == nil {
		t.next.reportProgress() // the guard's clock starts here
		err = exec(t.binary(), variable)
	}
	return errors.Join(err, unix.Dup2(given.Stderr, syscall.Stderr), log.Close())
}

func openTrialLog(folder string) (*os.File, error) {
	return os.OpenFile(filepath.Join(folder, logFile), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
}

// Running is the trial that this process runs in.
type Running struct {
	handover handover
	guard    *guard

	log struct {
		sync.Mutex
		file *os.File // nil once the trial has ended
		size int
	}
}

// Resume takes over the trial that the previous incarnation has begun, and returns nil if there
// is none. It restores the standard error, and has the runtime copy a crash to the trial's log.
func Resume(env func(string) (string, bool)) (*Running, error) {
	given, found := readHandover(env)
	if !found || given.NodePID != os.Getpid() || given.GuardPID <= 0 {
		return nil, nil
	}

	syscall.CloseOnExec(given.GuardPipe)
	log, err := openTrialLog(given.Folder)
	if err != nil {
		return nil, fmt.Errorf("take over the trial: %w", err)
	}
	err = errors.Join(
		debug.SetCrashOutput(log, debug.CrashOptions{}),
		unix.Dup2(given.Stderr, syscall.Stderr),
		syscall.Close(given.Stderr),
	)
	if err != nil {
		return nil, fmt.Errorf("take over the trial: %w", err)
	}

	pipe := os.NewFile(uintptr(given.GuardPipe), "guard")
	running := &Running{handover: given, guard: &guard{handover: given, pipe: pipe}}
	running.log.file = log
	return running, nil
}

// InstalledPath returns the node's path, which holds the old binary during the trial.
func (r *Running) InstalledPath() string { return r.handover.Installed }

// Ended reports whether the trial was confirmed or called off.
func (r *Running) Ended() bool {
	r.log.Lock()
	defer r.log.Unlock()
	return r.log.file == nil
}

// NoteStop records that the process was asked to stop, so that its end is not taken for a crash.
func (r *Running) NoteStop() {
	_ = os.WriteFile(filepath.Join(r.handover.Folder, verdictFile), []byte(trial.StoppedBySignal), 0o600) // it only improves a message
}

// Write copies a line of the node's log to the trial's log. It never fails, because a full disk
// must not keep the line from the real log.
func (r *Running) Write(line []byte) (int, error) {
	r.log.Lock()
	defer r.log.Unlock()
	if r.log.file == nil {
		return len(line), nil
	}
	if r.log.size > maxTrialLog && r.log.file.Truncate(0) == nil {
		r.log.size = 0
	}
	written, _ := r.log.file.Write(line)
	r.log.size += written
	return len(line), nil
}

// close dismisses the guard, and stops copying the log.
func (r *Running) close() {
	r.guard.dismiss()
	r.log.Lock()
	defer r.log.Unlock()
	// Errors do not matter here, since nobody reads this log any more.
	_ = debug.SetCrashOutput(nil, debug.CrashOptions{})
	_ = r.log.file.Close()
	r.log.file = nil
}
