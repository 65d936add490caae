package binaries

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"tidal/node/api"
	"tidal/node/kit/clip"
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

// Limits of the excerpt of a failed trial's log.
const (
	excerptLines     = 20
	linesBeforeCrash = 5
	excerptLineBytes = 400
	readBytes        = 16 << 20 // from the end of the file; a dump of all goroutines can be long
)

// List implements node.Program.
func (t *Trials) List(ctx context.Context) (api.Programs, error) {
	list, err := t.Store.List(ctx)
	list.FailedTrial = t.failed
	return list, err
}

// NoteFailure looks for a trial that has ended with the previous process, and keeps the result
// for List. It is called once, at the start, and returns nil if there is no such trial.
func (t *Trials) NoteFailure() *api.FailedTrial {
	var terms trial.Terms
	if t.current.Load() != nil || json.Unmarshal([]byte(t.readEnd(termsFile)), &terms) != nil {
		return nil
	}
	t.failed = &api.FailedTrial{
		Roll:   terms.Roll,
		SHA256: terms.SHA256,
		Why:    cmp.Or(t.readEnd(verdictFile), "its process ended"),
		Log:    excerpt(t.readEnd(logFile)),
	}
	return t.failed
}

// ForgetFailure removes the files of a failed trial, except its log, so that later starts do not
// report it again. The node must hold its data directory: a second process that was started by
// mistake would otherwise remove the files of a running trial.
func (t *Trials) ForgetFailure() error {
	if t.failed == nil {
		return nil
	}
	if err := remove(t.binary()); err != nil {
		return err
	}
	return remove(filepath.Join(t.folder, termsFile))
}

// readEnd returns the end of a file of the trial, or "" if it cannot be read.
func (t *Trials) readEnd(name string) string {
	file, err := os.Open(filepath.Join(t.folder, name))
	if err != nil {
		return ""
	}
	defer file.Close()                       //nolint:errcheck // it is only read
	_, _ = file.Seek(-readBytes, io.SeekEnd) // it fails for a shorter file, which is read whole
	text, _ := io.ReadAll(io.LimitReader(file, readBytes))
	return string(text)
}

// excerpt returns the lines of a log that best explain its end. Those are the last lines, unless
// the Go runtime has reported a crash: its report has the cause at the top.
func excerpt(log string) []string {
	lines := strings.FieldsFunc(log, func(r rune) bool { return r == '\n' })
	first := max(len(lines)-excerptLines, 0)
	if crash := slices.IndexFunc(lines, beginsCrashReport); crash >= 0 {
		first = max(crash-linesBeforeCrash, 0)
	}
	shown := []string{}
	for _, line := range lines[first:min(first+excerptLines, len(lines))] {
		line = strings.ReplaceAll(line, "\t", "    ")                             // commands escape control characters
		shown = append(shown, strings.Clone(clip.Marked(line, excerptLineBytes))) // the clone frees the log
	}
	return shown
}

func beginsCrashReport(line string) bool {
	return slices.ContainsFunc([]string{"panic: ", "fatal error: ", "SIG", "goroutine "}, func(prefix string) bool {
		return strings.HasPrefix(line, prefix)
	})
}

// Fingerprint implements trial.Process.
func (t *Trials) Fingerprint() (text string, isRunning bool) {
	text = fingerprintOf(t.path) + "; " + fingerprintOf(t.ConfigFile)

	installed, err := os.Stat(t.path)
	if err != nil || t.ownFile == nil {
		return text, false
	}
	isExecutable := unix.Access(t.path, unix.X_OK) == nil
	return text, isExecutable && isUnchanged(t.ownFile, installed)
}

// fingerprintOf describes the state of a file. It uses the time of the inode's last change, because
// tools such as rsync preserve the time of modification.
func fingerprintOf(path string) string {
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return err.Error()
	}
	return fmt.Sprint(file.Dev, file.Ino, file.Size, file.Mode, file.Ctim)
}

// The node's path is no safe place for the binary that a rollback needs, because other tools write
// there too. For example, configuration management may install the new release before the roll, or
// during the trial. So a node also keeps that binary as a staged one, until it has become
// tidal.previous or the next upload arrives.
//
// A failure to keep it stops nothing: the folder may be read-only on purpose, and a rollback names
// each node that has no way back.

// Check implements node.Program. It finds the running binary even if its file was replaced.
func (t *Trials) Check(ctx context.Context, sum string) (api.Program, error) {
	if running, err := t.running(); err == nil && running == sum {
		_ = t.rescueRunning(running) // Otherwise the check reports that the binary is missing.
	}
	return t.Store.Check(ctx, sum)
}

// Prepare implements node.Program. It also keeps the binary to which a rollback would return.
func (t *Trials) Prepare(sum, checked string) error {
	if err := t.Store.Prepare(sum, checked); err != nil {
		return err
	}

	// The way back from a trial was kept before the trial began.
	if sum != "" && t.current.Load() == nil {
		// A failure stops nothing, because the folder may be read-only on purpose.
		_ = t.keepWayBack(sum)
		_ = t.keepRunningInstead(sum)
	}
	return nil
}

// keepWayBack stages the binary that the node leaves behind when it changes to the binary next.
func (t *Trials) keepWayBack(next string) error {
	running, err := t.running()
	if err != nil {
		return err
	}
	installed, err := t.hash(t.path)
	if err != nil {
		return err
	}

	switch {
	case next == running && installed == running:
		return nil
	case next == running: // This repair may make a foreign file the previous binary.
		return t.stageFile(t.previous())
	case installed == running:
		return t.stageFile(t.hidden("kept"))
	}

	if path, err := t.find(running); err == nil {
		return t.stageFile(path)
	}
	return t.rescueRunning(running)
}

// stageFile keeps the binary at a path as a staged binary too.
func (t *Trials) stageFile(path string) error {
	sum, err := t.hash(path)
	if err != nil {
		return err
	}
	return t.linkOrCopy(path, t.staged(sum))
}

// rescueRunning stages a copy of the running binary, if no file beside the node's path has it any more.
func (t *Trials) rescueRunning(running string) error {
	if _, err := t.find(running); api.CodeOf(err) != api.CodeNotFound {
		return err
	}
	return t.copyContent(t.ownExecutable(), t.staged(running))
}
