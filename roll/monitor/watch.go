package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/profile"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

// DefaultInterval is the pause between two looks at a node.
const DefaultInterval = 2 * time.Second

const (
	journalInterval = 500 * time.Millisecond
	journalTimeout  = 5 * time.Second
	// poolerInterval is long, because each look at a pooler is a login.
	poolerInterval = 30 * time.Second
	lossInterval   = 10 * time.Second
)

// Watch joins the probes of a cluster with its journal, and changes neither. It implements tui.Prober.
type Watch struct {
	Journal contexts.Journal

	cluster       *recipe.Cluster
	survey        *recipe.Survey
	target        contexts.Target
	recipeWarning string
	mu            struct {
		sync.Mutex
		openRoll      *api.Roll // It is nil unless a roll is running or paused.
		journalErr    error
		pausedPoolers []api.Finding
		losses        []roll.EarlierLoss
		lossesErr     error
	}
}

// StopCheck returns the checks of a plan that stops only one node. It may log in to the machines, and changes nothing.
type StopCheck func(ctx context.Context, nodes *recipe.Cluster, v *clusterview.View, node string) []checks.Check

// UseStopCheck makes the answers whether a node may stop depend on check too. Call it before the first look.
func (w *Watch) UseStopCheck(check StopCheck) {
	w.survey.CheckStop = func(ctx context.Context, v *clusterview.View, node string) []checks.Check {
		w.mu.Lock()
		open := w.mu.openRoll
		w.mu.Unlock()

		// A running roll forbids all stops anyway, and its hold would look like the pause of somebody else.
		if open != nil && open.Status == api.RollRunning {
			return nil
		}
		return check(ctx, w.cluster, v, node)
	}
}

// NewWatch returns a watch of a generic target. The caller closes its journal.
func NewWatch(selector contexts.Selector, t contexts.Target, interval time.Duration) (*Watch, error) {
	cluster, journal, err := contexts.OpenRecipe(selector, t)
	if err != nil {
		return nil, err
	}
	if err = contexts.CheckSecrets(cluster.Config); err != nil {
		journal.Close()
		return nil, err
	}
	survey := cluster.Survey(interval, t.Roll.MaxUnavailable)
	survey.Accepted = recipe.Consent{AllowUnavailable: t.Roll.AllowUnavailable, Disposable: t.Roll.Disposable}
	return &Watch{Journal: journal, cluster: cluster, survey: survey, target: t, recipeWarning: profile.ConversionWarning(t)}, nil
}

// Run keeps the watch current until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	probes.Go(func() { w.survey.Run(ctx) })
	probes.Go(func() { w.followPoolers(ctx) })
	probes.Go(func() { w.followLosses(ctx) })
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

func (w *Watch) followLosses(ctx context.Context) {
	for ctx.Err() == nil {
		w.lookAtLosses(ctx)
		sleep.For(ctx, lossInterval)
	}
}

func (w *Watch) lookAtLosses(ctx context.Context) {
	losses, err := roll.EarlierLosses(ctx, timelyJournal{w.Journal}, w.cluster)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.losses = losses
	w.mu.lossesErr = err
}

// timelyJournal keeps a journal in a cluster that is down from delaying a look.
type timelyJournal struct{ contexts.Journal }

// Roll implements roll.History.
func (j timelyJournal) Roll(ctx context.Context, id uint64) (api.Roll, error) {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	return j.Journal.Roll(ctx, id)
}

func (w *Watch) readJournal(ctx context.Context) {
	newest, err := timelyJournal{w.Journal}.Roll(ctx, 0)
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
	r := &Report{Cluster: cluster, Kind: "generic", Roll: w.mu.openRoll, recipeWarning: w.recipeWarning}
	r.journalErr = cmp.Or(w.mu.journalErr, w.mu.lossesErr)
	r.losses = w.mu.losses
	r.target = w.target
	r.pausedPoolers = w.mu.pausedPoolers
	r.reserveForRoll()
	r.forbidStopsAfterHarm()
	r.forbidStopsBesideLosses()
	return r
}

// Look runs every probe of a generic target once, and returns the result. check is nil if the caller does not show which
// nodes may stop.
func Look(ctx context.Context, selector contexts.Selector, t contexts.Target, check StopCheck) (*Report, error) {
	w, err := NewWatch(selector, t, DefaultInterval)
	if err != nil {
		return nil, err
	}
	defer w.Journal.Close()

	if check != nil {
		w.UseStopCheck(check)
	}
	w.readJournal(ctx)

	var asking sync.WaitGroup
	asking.Go(func() { w.lookAtPoolers(ctx) })
	asking.Go(func() { w.lookAtLosses(ctx) })
	w.survey.AskAll(ctx)
	asking.Wait()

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
