package archive

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/sleep"
)

// lossWatch remembers which runs the archive should have, so that the archiver notices a loss even
// if somebody deletes every object. It is safe for concurrent use.
type lossWatch struct {
	mu        sync.Mutex
	expected  []string   // runs that should exist
	pruned    []string   // the last runs that this archiver has set out to delete
	incidents []Incident // the incidents that nobody has acknowledged
}

func (w *lossWatch) expect(runs ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expected = append(w.expected, runs...)
	slices.Sort(w.expected)
	w.expected = slices.Compact(w.expected)
}

func (w *lossWatch) expectedRuns() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.expected)
}

// markPruned records runs that are about to be pruned, so that they are not reported as lost.
func (w *lossWatch) markPruned(runs []*storedRun) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pruned = w.pruned[max(len(w.pruned)-maxInventory, 0):]
	for _, r := range runs {
		w.pruned = append(w.pruned, r.name)
	}
}

func (w *lossWatch) hasPruned(runName string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.pruned, runName)
}

// add remembers an incident, and reports whether it is a new loss.
func (w *lossWatch) add(incident Incident) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	wasPruned := incident.Kind == IncidentVanished && slices.Contains(w.pruned, incident.Run)
	if wasPruned || slices.Contains(w.incidents, incident) {
		return false
	}
	w.incidents = append(w.incidents, incident)
	return true
}

// forget drops runs that are gone and accounted for, and incidents that were acknowledged.
func (w *lossWatch) forget(runs []string, seen map[Incident]bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expected = slices.DeleteFunc(w.expected, func(name string) bool { return slices.Contains(runs, name) })
	w.incidents = slices.DeleteFunc(w.incidents, func(i Incident) bool { return seen[i] })
}

func (w *lossWatch) unacknowledged() []Incident {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.incidents)
}

// keepCheckingLosses looks for lost runs at intervals until ctx ends. Usually it only lists the
// cluster's folder, which takes one request. It also reads the manifests if that listing has
// changed, an incident is not recorded yet, or an hour has passed.
func (a *Archiver) keepCheckingLosses(ctx context.Context) {
	var checkedNames []string
	var checkedAt time.Time
	for sleep.For(ctx, min(auditRounds*a.o.Every, heartbeat)) {
		top, err := listClusterFolder(ctx, a.o.Store, a.cluster.String())
		if err != nil { // the run's audit reports a bucket that cannot be listed
			continue
		}
		unrecorded := slices.ContainsFunc(a.losses.unacknowledged(), func(i Incident) bool { return !slices.Contains(top.recorded, i) })
		unchanged := slices.Equal(top.names, checkedNames) && time.Since(checkedAt) < pruneEvery
		if unchanged && !unrecorded {
			continue
		}
		if _, err = a.checkLosses(ctx); err == nil {
			checkedNames = top.names
			checkedAt = time.Now()
		}
	}
}

// checkLosses opens the newest runs of the archive, and records the runs that have vanished from it.
func (a *Archiver) checkLosses(ctx context.Context) (*Archive, error) {
	// Read the expected runs before listing the store. Otherwise a run that begins in between would
	// seem lost.
	expected := a.losses.expectedRuns()
	stored, err := openCluster(ctx, a.o.Store, a.cluster.String(), OpenOptions{Now: a.o.Now(), Newest: true})
	if err != nil {
		return nil, err
	}
	top := stored.top
	for _, incident := range slices.Concat(top.recorded, stored.vanished(expected, a.o.Keep), stored.vanishedByManifests(a.o.Keep)) {
		if !top.acknowledged[incident] {
			a.noteLoss(ctx, incident)
		}
	}
	present := stored.inventory()
	gone := slices.DeleteFunc(expected, func(name string) bool { return slices.Contains(present, name) })
	a.losses.forget(gone, top.acknowledged)
	a.losses.expect(present...)

	losses := a.losses.unacknowledged()
	for _, incident := range losses {
		if !slices.Contains(top.recorded, incident) {
			a.storeIncident(ctx, lossPrefix, incident)
		}
	}
	// Acknowledge the runs that this archiver has pruned. Readers and archivers that assume a
	// longer --keep would otherwise report them as lost.
	for _, incident := range stored.incidents() {
		if !slices.Contains(losses, incident) && a.losses.hasPruned(incident.Run) {
			a.storeIncident(ctx, seenPrefix, incident)
		}
	}
	return stored, nil
}

// announcePruning stores an acknowledgement for each run in expired, before those runs are pruned.
// It does so only if a current run was begun with a longer --keep, because that run's archiver and
// every reader would report the pruned runs as lost. If the bucket is too full for the
// acknowledgements, checkLosses stores them later.
func (a *Archiver) announcePruning(ctx context.Context, stored *Archive, expired []*storedRun) {
	keepsLonger := func(r *storedRun) bool {
		keep := time.Duration(r.manifest.Keep) * time.Second
		return !r.superseded && (keep == 0 || keep > a.o.Keep)
	}
	if !slices.ContainsFunc(stored.order, keepsLonger) {
		return
	}
	for _, r := range expired {
		incident := Incident{Kind: IncidentVanished, Run: r.name}
		if stored.top.acknowledged[incident] {
			continue
		}
		if err := stored.Acknowledge(ctx, incident); err != nil {
			a.o.Log.DebugContext(ctx, "the record of a pruned run is stored later", "error", err)
			return
		}
	}
}

func (a *Archiver) noteLoss(ctx context.Context, incident Incident) {
	if a.losses.add(incident) {
		a.o.Log.WarnContext(ctx, "a loss needs attention", "loss", incident.String(), "hint", "`tidal backup status` says how to acknowledge it")
	}
}

// storeIncident stores the record of an incident or of its acknowledgement. A failure is only
// logged, because the next check tries again.
func (a *Archiver) storeIncident(ctx context.Context, prefix string, incident Incident) {
	top := folder{a.o.Store, a.cluster.String()}
	if err := top.putIncident(ctx, prefix, incident); err != nil {
		a.o.Log.DebugContext(ctx, "the record of a loss is stored later", "error", err)
	}
}

// reportWentBack records the incident that the cluster went back in time: it has lost writes that
// are stored in the run runName.
func (a *Archiver) reportWentBack(ctx context.Context, runName string) {
	incident := Incident{Kind: IncidentWentBack, Run: runName}
	a.noteLoss(ctx, incident)
	a.storeIncident(ctx, lossPrefix, incident)
}

// compareWithLastRun records an incident if base has a table at an earlier position than the
// previous run had reached. This detects a cluster that went back in time while no archiver was
// running.
func (a *Archiver) compareWithLastRun(ctx context.Context, base *copyJob, earlier *Archive) {
	if len(earlier.order) == 0 {
		return
	}
	last := earlier.order[0]
	for _, p := range base.positions {
		if p.position().isBefore(last.note.Reached[p.id]) {
			a.reportWentBack(ctx, last.name)
			return
		}
	}
}
