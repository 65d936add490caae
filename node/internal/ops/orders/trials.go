package orders

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
	"tidal/node/rules/trial"
)

// installRetry is the pause after a binary could not be installed.
const installRetry = 2 * time.Second

// Installer installs a prepared binary for a restart.
type Installer interface {
	Install(sha256 string) error
}

// TrialOptions configure Trials.
type TrialOptions struct {
	Node     string
	Binaries Installer
	Process  trial.Process // nil if the node cannot run trials
	View     func() *meta.View
	// Changed returns a channel that is closed at the next change of the view.
	Changed func() <-chan struct{}
	// Fresh waits until the view has all committed changes.
	Fresh func(context.Context) error
	// InstalledIsRunning reports whether the binary at the node's path is known to be the running one.
	InstalledIsRunning func() bool
	// InstalledCannotStart reports whether the binary at the node's path fails its check.
	InstalledCannotStart func(context.Context) bool
	Log                  *slog.Logger
}

// Trials decides which binary is at the node's path, by following the journal of rolls:
//
//   - The end of a roll confirms the running binary, unless it has failed or the operator is going
//     back. Even then the node installs it if the binary at its path cannot start.
//   - The start of a rollback installs the old binary at once. A node that keeps crashing is
//     then cured by its next crash, however long the rollback takes to reach it.
//
// It is safe for concurrent use.
type Trials struct {
	o TrialOptions

	// unconfirmed describes the running binary while another one is installed, and is otherwise nil.
	unconfirmed atomic.Pointer[trial.Terms]

	installing struct {
		sync.Mutex
		restarting   bool   // the binary of the next incarnation is settled
		lastRollback uint64 // the last rollback whose binary was installed
	}
}

// NewTrials returns Trials.
func NewTrials(o TrialOptions) *Trials {
	t := &Trials{o: o}
	if o.Process == nil {
		return t
	}
	if current := o.Process.Current(); current != (trial.Terms{}) {
		t.unconfirmed.Store(&current)
	}
	return t
}

// OnTrial reports whether the running binary waits for a confirmation.
func (t *Trials) OnTrial() bool { return t.unconfirmed.Load() != nil }

// Target returns the binary that a restart order leads to, and the terms if it is to run on trial.
// A plain restart continues a trial, since it would otherwise be a downgrade that nobody asked for.
// It does not continue one that has failed.
func (t *Trials) Target(order api.NodeOrder) (string, trial.Terms) {
	current := t.unconfirmed.Load()
	trialGoesOn := current != nil && current.Patience > 0 && !wasRejected(t.o.View(), current.Roll)
	if order.Binary == "" && trialGoesOn {
		return current.SHA256, *current
	}
	roll, known := t.o.View().Roll(order.Roll)
	if !known || t.o.Process == nil || order.Binary == "" {
		return order.Binary, trial.Terms{}
	}
	if terms := requestedTrial(roll, t.o.Node); terms.SHA256 == order.Binary {
		return order.Binary, terms
	}
	return order.Binary, trial.Terms{}
}

// requestedTrial returns the terms that a roll has recorded for a node.
func requestedTrial(roll *wire.Roll, node string) trial.Terms {
	for _, record := range roll.Nodes {
		if record.Node == node {
			return trial.Requested(record.Data)
		}
	}
	return trial.Terms{}
}

// Switch selects the prepared binary for the next incarnation. With terms it runs on trial, and
// without them it is installed.
func (t *Trials) Switch(sha256 string, terms trial.Terms) error {
	t.installing.Lock()
	defer t.installing.Unlock()
	t.installing.restarting = true
	if terms != (trial.Terms{}) {
		return t.o.Process.Begin(terms)
	}
	err := t.o.Binaries.Install(sha256)
	if t.o.Process == nil {
		return err
	}
	return errors.Join(err, t.o.Process.End())
}

// Run follows the journal until ctx ends.
func (t *Trials) Run(ctx context.Context) error {
	if t.o.Process == nil {
		return nil
	}
	var followed *wire.Roll // each change of a roll replaces its record
	for ctx.Err() == nil {
		changed := t.o.Changed()
		if newest := t.o.View().LastRoll(); newest != followed {
			if err := t.follow(ctx); err != nil {
				t.o.Log.WarnContext(ctx, "the binary that the roll asks for is not installed yet", "error", err)
				sleep.For(ctx, installRetry)
				continue
			}
			followed = newest
		}

		var lookAtPath <-chan time.Time
		if t.OnTrial() {
			lookAtPath = notify.Tick(installedPoll)
		}
		select {
		case <-lookAtPath:
			if t.o.InstalledIsRunning() {
				followed = nil
			}
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// follow does what the journal asks of this node now.
func (t *Trials) follow(ctx context.Context) error {
	if err := t.confirmIfDue(ctx); err != nil {
		return err
	}
	rollback, target := t.dueRollback()
	if target == "" {
		return nil
	}
	// The command has had the target checked. Another check could outlast a process that keeps crashing.
	running, err := t.o.Process.RunningBinary()
	if err != nil {
		return err
	}
	// A node that catches up passes through rollbacks that ended long ago.
	if err = t.o.Fresh(ctx); err != nil {
		return err
	}
	if stillOpen, _ := t.dueRollback(); stillOpen != rollback {
		return nil
	}
	return t.installForRollback(ctx, rollback, target, running)
}

// confirmIfDue installs the running binary if its trial has ended in its favour.
func (t *Trials) confirmIfDue(ctx context.Context) error {
	current := t.unconfirmed.Load()
	if current == nil || !t.keepsRunningBinary(ctx, current.Roll) {
		return nil
	}

	t.installing.Lock()
	defer t.installing.Unlock()
	if t.installing.restarting {
		return nil
	}
	if err := t.o.Process.InstallNow(current.SHA256); err != nil {
		return err
	}
	if err := t.o.Process.End(); err != nil {
		t.o.Log.WarnContext(ctx, "the files of the trial were not removed", "error", err)
	}
	t.unconfirmed.Store(nil)
	t.o.Log.InfoContext(ctx, "the running binary is confirmed and installed", "sha256", current.SHA256)
	return nil
}

// keepsRunningBinary reports whether the node should install the binary that the given roll has put
// on trial.
func (t *Trials) keepsRunningBinary(ctx context.Context, trialRoll uint64) bool {
	view := t.o.View()
	if confirmedSince(view, trialRoll) {
		return true
	}

	last := view.LastRoll()
	rollsAreOver := last != nil && last.ID >= trialRoll && !last.Status.Open()
	if !rollsAreOver {
		return false
	}

	// There is nothing to fall back on if somebody has installed the running binary. And a binary that
	// runs here is better than one that cannot start, even if it has failed elsewhere.
	return t.o.InstalledIsRunning() || t.o.InstalledCannotStart(ctx)
}

// wasRejected reports whether a roll has ended without a confirmation because its binary had failed.
func wasRejected(view *meta.View, id uint64) bool {
	roll, known := view.Roll(id)
	return known && trial.Rejected(roll.Report)
}

// confirmedSince reports whether the given roll or a later one has confirmed the trials.
func confirmedSince(view *meta.View, first uint64) bool {
	if wasRejected(view, first) {
		return false
	}
	for _, roll := range view.Rolls {
		if roll.ID >= first && !roll.Status.Open() && !trial.Withheld(roll.Report) {
			return true
		}
	}
	return false
}

// dueRollback returns the open rollback and its binary, unless this node has installed that already.
func (t *Trials) dueRollback() (id uint64, target string) {
	t.installing.Lock()
	defer t.installing.Unlock()
	roll := t.o.View().LastRoll()
	if roll == nil || !roll.Status.Open() || roll.ID == t.installing.lastRollback {
		return 0, ""
	}
	target = trial.RollbackTarget(roll.Plan, t.o.Node)
	if api.CheckSHA256(target) != nil {
		return 0, ""
	}
	return roll.ID, target
}

// installForRollback installs the target of a rollback. The running binary becomes unconfirmed
// again, so that an abort of the rollback puts it back.
func (t *Trials) installForRollback(ctx context.Context, rollback uint64, target, running string) error {
	t.installing.Lock()
	defer t.installing.Unlock()
	if !t.installing.restarting && target != running {
		if err := t.o.Process.InstallNow(target); err != nil {
			return err
		}
		t.unconfirmed.Store(&trial.Terms{Roll: rollback, SHA256: running})
		t.o.Log.InfoContext(ctx, "a rollback has begun: the next start runs the old binary", "roll", rollback, "sha256", target)
	}
	t.installing.lastRollback = rollback
	return nil
}
