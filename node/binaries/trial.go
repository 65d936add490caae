package binaries

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/kit/files"
	"tidal/node/rules/trial"
)

// The files in the folder of a trial. The binary is there too, under its usual name, so that the
// process keeps its name. The old binary reads what the new one has left, so these names are fixed.
const (
	termsFile   = "trial.json"
	logFile     = "trial.log"
	verdictFile = "trial.verdict" // the reason that the process has ended, unless it has crashed
)

// installLockPatience limits the wait for another node that installs a binary at the same path.
const installLockPatience = time.Minute

// Trials is a Store that can also run a binary on trial. It implements trial.Process.
//
// A trial has a folder beside the binary, such as .tidal.trial-a-1f0c93d2. It is removed when the
// trial is confirmed or called off, so a folder that a start finds belongs to a failed trial.
type Trials struct {
	*Store

	// ConfigFile is the path of the node's configuration file, or "". Set it before the node runs.
	ConfigFile string

	ownFile fs.FileInfo // the binary of this process as it was at the start, or nil
	folder  string
	current atomic.Pointer[Running] // nil unless this process is on trial
	next    *guard                  // set by Begin, for the next incarnation
	failed  *api.FailedTrial        // set by NoteFailure
}

// NewTrials returns the trials of a node. Its id and its data directory distinguish it from other
// nodes that share the binary. current is the result of Resume.
func NewTrials(store *Store, node, dataDirectory string, current *Running) *Trials {
	if absolute, err := filepath.Abs(dataDirectory); err == nil {
		dataDirectory = absolute
	}
	name := fmt.Sprintf("trial-%s-%.4x", node, sha256.Sum256([]byte(dataDirectory)))
	t := &Trials{Store: store, folder: store.hidden(name)}
	ownPath := store.ownExecutable()
	if current != nil {
		t.folder = current.handover.Folder
		t.current.Store(current)
		store.trialBinary = t.binary()
		store.mu.running = current.handover.Terms.SHA256
		ownPath = t.binary()
	}
	t.ownFile, _ = os.Stat(ownPath) // Without it, the installed binary is checked like any other.
	return t
}

// binary returns the path at which a binary runs on trial.
func (t *Trials) binary() string { return filepath.Join(t.folder, filepath.Base(t.path)) }

// Current implements trial.Process.
func (t *Trials) Current() trial.Terms {
	if current := t.current.Load(); current != nil {
		return current.handover.Terms
	}
	return trial.Terms{}
}

// RunningBinary implements trial.Process.
func (t *Trials) RunningBinary() (string, error) { return t.running() }

// Progress implements trial.Process.
func (t *Trials) Progress() {
	if current := t.current.Load(); current != nil {
		current.guard.reportProgress()
	}
}

// Begin implements trial.Process.
func (t *Trials) Begin(terms trial.Terms) error {
	installed, err := t.hash(t.path)
	if err != nil {
		return errors.Join(err, t.End())
	}
	if installed == terms.SHA256 { // there is no other binary to fall back on
		return t.End()
	}
	// The guard has to be a binary that is known to work.
	guardProgram := t.ownExecutable()
	if current := t.current.Swap(nil); current != nil {
		guardProgram = t.path
		current.close()
	}
	if err = t.fillFolder(terms); err != nil {
		return fmt.Errorf("prepare the trial: %w", err)
	}

	given := handover{Terms: terms, Installed: t.path, Folder: t.folder}
	t.next, err = startGuard(guardProgram, t.environ, given)
	if err != nil { // Somebody may have damaged the installed binary, and this trial is the repair.
		t.next, err = startGuard(t.ownExecutable(), t.environ, given)
	}
	// If the running file itself may no longer be executed, Prepare has kept a copy that may.
	if running, hashErr := t.running(); err != nil && hashErr == nil {
		t.next, err = startGuard(t.staged(running), t.environ, given)
	}
	return err
}

// fillFolder puts the binary and the terms of a new trial into the folder.
func (t *Trials) fillFolder(terms trial.Terms) error {
	source, err := t.find(terms.SHA256)
	if err != nil {
		return err
	}
	if source, err = filepath.EvalSymlinks(source); err != nil { // a relative link would break in the folder
		return err
	}
	if err = os.MkdirAll(t.folder, 0o700); err != nil {
		return err
	}
	text, err := json.Marshal(terms)
	if err != nil {
		return err
	}
	return errors.Join(
		t.linkOrCopy(source, t.binary()),
		remove(t.hidden("next")),
		remove(filepath.Join(t.folder, verdictFile)),
		os.WriteFile(filepath.Join(t.folder, logFile), nil, 0o600),
		os.WriteFile(filepath.Join(t.folder, termsFile), text, 0o600),
	)
}

// InstallNow implements trial.Process. All nodes that share the path call it at the same moment.
// Without the lock, the second could keep the first one's new binary as the previous binary.
func (t *Trials) InstallNow(sum string) error {
	directory, err := os.Open(filepath.Dir(t.path))
	if err != nil {
		return err
	}
	if err = files.Lock(directory, installLockPatience, nil); err != nil {
		return errors.Join(fmt.Errorf("lock the folder of %s: %w", t.path, err), directory.Close())
	}
	err = t.installLocked(sum)
	return errors.Join(err, files.Unlock(directory))
}

func (t *Trials) installLocked(sum string) error {
	if err := t.Prepare(sum, sum); err != nil {
		return err
	}
	if onTrial, err := t.hash(t.binary()); err != nil || onTrial != sum {
		return t.Install(sum)
	}
	// Move the very name that was executed. Otherwise the system would show the process's binary as
	// deleted, and tools such as needrestart would restart the node.
	return t.installFrom(t.binary(), sum)
}

// End implements trial.Process.
func (t *Trials) End() error {
	if current := t.current.Swap(nil); current != nil {
		current.close()
	}
	return os.RemoveAll(t.folder)
}
