package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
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

// IncidentKind is the kind of an Incident. Its values are stored in the names of objects.
type IncidentKind string

// The kinds.
const (
	IncidentVanished IncidentKind = "vanished"  // the run is gone, and was not pruned
	IncidentWentBack IncidentKind = "went-back" // the cluster has lost writes that the run has
)

// These prefixes begin the names of the objects that record an incident, and its acknowledgement.
const (
	lossPrefix = "loss-"
	seenPrefix = "seen-"
)

// maxInventory bounds manifest.Runs. It is enough for years of daily runs.
const maxInventory = 1000

// Incident is a loss of data that could go unnoticed, because the archive is healthy again
// afterwards. It is therefore reported until somebody acknowledges it.
//
// An incident and its acknowledgement are each stored as an object, such as loss-vanished-RUN.json
// and seen-vanished-RUN.json. These are in the cluster's folder, so pruning never deletes them. The
// name identifies the incident, so it is recorded only once even if several archivers find it.
type Incident struct {
	Kind IncidentKind `json:"kind"`
	Run  string       `json:"run"`
}

// String describes the incident for an operator.
func (i Incident) String() string {
	if i.Kind == IncidentWentBack {
		return "the cluster went back in time after run " + i.Run +
			", as it does when snapshots of disks are put back; that run has the writes that were undone"
	}
	return "run " + i.Run + " has vanished, and --keep has not deleted it; a versioned bucket may still give it back"
}

func (i Incident) objectName(prefix string) string {
	return prefix + string(i.Kind) + "-" + i.Run + ".json"
}

func parseIncidentName(name, prefix string) (Incident, bool) {
	for _, kind := range []IncidentKind{IncidentVanished, IncidentWentBack} {
		runName := strings.TrimPrefix(strings.TrimSuffix(name, ".json"), prefix+string(kind)+"-")
		incident := Incident{Kind: kind, Run: runName}
		if _, valid := parseRunName(runName); valid && incident.objectName(prefix) == name {
			return incident, true
		}
	}
	return Incident{}, false
}

func (f folder) putIncident(ctx context.Context, prefix string, incident Incident) error {
	content, err := json.Marshal(incident)
	if err != nil {
		return err
	}
	return f.put(ctx, incident.objectName(prefix), content)
}

// Acknowledge ends the reports of an incident.
func (a *Archive) Acknowledge(ctx context.Context, incident Incident) error {
	return a.top.putIncident(ctx, seenPrefix, incident)
}

// incidents returns the incidents that nobody has acknowledged. They include runs that vanished
// while no archiver was running to record it.
func (a *Archive) incidents() []Incident {
	all := slices.Concat(a.top.recorded, a.vanishedByManifests(0))
	all = slices.DeleteFunc(all, func(i Incident) bool { return a.top.acknowledged[i] })
	slices.SortFunc(all, func(x, y Incident) int { return cmp.Or(cmp.Compare(x.Run, y.Run), cmp.Compare(x.Kind, y.Kind)) })
	return slices.Compact(all)
}

// vanishedByManifests returns an incident for each lost run. It finds them by comparing the archive
// with the lists of runs in the current manifests. A missing run is not lost if it was old enough
// to be pruned, either under the manifest's retention or under ownKeep, the caller's own retention.
// An ownKeep of 0 is ignored.
func (a *Archive) vanishedByManifests(ownKeep time.Duration) (found []Incident) {
	for _, r := range a.order {
		if r.superseded {
			continue
		}
		keep := time.Duration(r.manifest.Keep) * time.Second
		if ownKeep > 0 && (keep == 0 || ownKeep < keep) {
			keep = ownKeep
		}
		found = append(found, a.vanished(append([]string{r.name}, r.manifest.Runs...), keep)...)
	}
	return found
}

// vanished returns an incident for each of the named runs that is gone although it was too young to
// be pruned.
//
// Pruning leaves no record, because a full bucket could not store one. So vanished infers from the
// runs' start times whether a run can have been pruned. That is possible only if the run is dated
// in the future, or if the next run is older than keep. The age counts from the start of the next
// run, because pruning ignores periods in which no run was written.
func (a *Archive) vanished(names []string, keep time.Duration) (found []Incident) {
	present := map[string]bool{}
	for _, r := range a.top.runs {
		present[r.name] = !errors.Is(r.problem, errMissing)
	}
	nextBegan := a.now
	for _, name := range slices.Backward(slices.Sorted(slices.Values(names))) {
		began, valid := parseRunName(name)
		if !valid {
			continue
		}
		isOld := a.now.Sub(nextBegan) > keep-clockSlack
		mayBePruned := keep > 0 && (isOld || isFuture(began, a.now))
		if !present[name] && !mayBePruned {
			found = append(found, Incident{Kind: IncidentVanished, Run: name})
		}
		nextBegan = began
	}
	return found
}

// inventory returns the names of the existing runs, for manifest.Runs. It leaves out runs without
// segments, because an archiver may still give up such a run and delete it.
func (a *Archive) inventory() (names []string) {
	for _, r := range a.top.runs {
		hasSegments := len(r.segments) > 0 || r.sizes == nil // sizes is nil only for a run that has been replaced
		if hasSegments && !errors.Is(r.problem, errMissing) {
			names = append(names, r.name)
		}
	}
	return names[max(len(names)-maxInventory, 0):]
}
