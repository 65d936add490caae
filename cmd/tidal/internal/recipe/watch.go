package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/probed"
	"tidal/node/unstable/sleep"
	"tidal/roll/generic"
)

// DefaultInterval is the pause between two looks at a node.
const DefaultInterval = 2 * time.Second

const (
	journalInterval = 500 * time.Millisecond
	journalTimeout  = 5 * time.Second
	// poolerInterval is long, because each look at a pooler is a login.
	poolerInterval = 30 * time.Second
)

// Watch joins the probes of a cluster with its journal, and changes neither. It implements tui.Prober.
type Watch struct {
	Journal Journal

	cluster       *generic.Cluster
	survey        *generic.Survey
	target        shell.Target
	recipeWarning string
	mu            struct {
		sync.Mutex
		openRoll      *api.Roll // It is nil unless a roll is running or paused.
		journalErr    error
		pausedPoolers []api.Finding
	}
}

// NewWatch returns a watch of a generic target. The caller closes its journal.
func NewWatch(a *shell.App, t shell.Target, interval time.Duration) (*Watch, error) {
	cluster, journal, err := Open(a, t)
	if err != nil {
		return nil, err
	}
	if err = CheckSecrets(cluster.Config); err != nil {
		journal.Close()
		return nil, err
	}
	survey := cluster.Survey(interval, t.Roll.MaxUnavailable)
	survey.Accepted = generic.Consent{AllowUnavailable: t.Roll.AllowUnavailable, Disposable: t.Roll.Disposable}
	return &Watch{Journal: journal, cluster: cluster, survey: survey, target: t, recipeWarning: ConversionWarning(t)}, nil
}

// Run keeps the watch current until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	probes.Go(func() { w.survey.Run(ctx) })
	probes.Go(func() { w.followPoolers(ctx) })
	for ctx.Err() == nil {
		w.readJournal(ctx)
		sleep.For(ctx, journalInterval)
	}
}

// followPoolers looks at the poolers once, and again whenever one may be paused: while one was, and while a roll stands
// still. A running roll looks after its poolers itself, and its journal shows a hold.
func (w *Watch) followPoolers(ctx context.Context) {
	w.lookAtPoolers(ctx)

	for lastLook := time.Now(); sleep.For(ctx, journalInterval); {
		w.mu.Lock()
		open := w.mu.openRoll
		wasPaused := len(w.mu.pausedPoolers) > 0
		w.mu.Unlock()

		standsStill := open != nil && !isMoving(open)
		if (wasPaused || standsStill) && time.Since(lastLook) >= poolerInterval {
			w.lookAtPoolers(ctx)
			lastLook = time.Now()
		}
	}
}

func (w *Watch) lookAtPoolers(ctx context.Context) {
	paused := w.cluster.PausedPoolers(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.pausedPoolers = paused
}

func (w *Watch) readJournal(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	newest, err := w.Journal.Roll(ctx, 0)
	if api.CodeOf(err) == api.CodeRollNotFound {
		err = nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.journalErr = err
	w.mu.openRoll = nil
	if newest.Status.Open() {
		w.mu.openRoll = &newest
	}
}

// Snapshot returns the latest state for the screen, on which the restarts of a roll are no faults.
func (w *Watch) Snapshot() (probed.Cluster, []api.Finding) {
	r := w.newReport()
	r.excuseRestarts()
	r.addFindings()
	return r.Cluster, r.Findings
}

func (w *Watch) newReport() *Report {
	cluster := w.survey.Snapshot()
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &Report{Cluster: cluster, Kind: "generic", Roll: w.mu.openRoll, journalErr: w.mu.journalErr, recipeWarning: w.recipeWarning}
	r.target = w.target
	r.pausedPoolers = w.mu.pausedPoolers
	r.reserveForRoll()
	r.forbidStopsAfterHarm()
	return r
}

// Look runs every probe of a generic target once, and returns the result.
func Look(ctx context.Context, a *shell.App, t shell.Target) (*Report, error) {
	w, err := NewWatch(a, t, DefaultInterval)
	if err != nil {
		return nil, err
	}
	defer w.Journal.Close()

	var asking sync.WaitGroup
	asking.Go(func() { w.lookAtPoolers(ctx) })
	w.survey.AskAll(ctx)
	asking.Wait()

	w.readJournal(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	r := w.newReport()
	if err = r.checkNotLockedOut(); err != nil {
		return nil, err
	}
	r.addFindings()
	if r.Roll != nil { // `tidal roll status` has these long parts.
		r.Roll.Plan = nil
		r.Roll.Report = nil
	}
	return r, nil
}

// CheckReady probes some nodes once, or all if ids is empty, and lists those that are not ready.
func (w *Watch) CheckReady(ctx context.Context, ids []string) error {
	w.survey.AskStates(ctx, ids)
	var missing []string
	for _, n := range w.survey.Snapshot().Nodes {
		isWanted := len(ids) == 0 || slices.Contains(ids, n.Node)
		if isWanted && n.State != probed.Serving {
			missing = append(missing, fmt.Sprintf("node %s: %s", n.Node, n.Why))
		}
	}
	if len(missing) > 0 {
		return errors.New("not ready: " + strings.Join(missing, "; "))
	}
	return nil
}
