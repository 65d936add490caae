package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
)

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
