package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/archive"
)

// target is the cluster's record of earlier restores.
type target struct {
	cluster   string // its name
	clusterID api.ClusterID
	isEmpty   bool // it has no table
	isClosed  bool // a client without grants reaches no table

	marks map[string]api.RestoreMark // of the tables that this command may write
}

// ReadTarget asks the cluster for its state, and for what earlier restores have left.
func (r *Restore) ReadTarget(ctx context.Context) error {
	status, err := r.Client.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	defaults, err := r.Client.Defaults(ctx)
	if err != nil {
		return fmt.Errorf("ask for the defaults: %w", err)
	}

	r.target.marks = map[string]api.RestoreMark{}
	r.target.cluster = status.Cluster
	r.target.clusterID = status.ClusterID
	r.target.isEmpty = len(status.Tables) == 0
	r.target.isClosed = defaults.NoAccess

	selected := r.Selected
	if r.As != "" {
		selected = backup.Selection{Only: []string{r.As}}
	}
	for _, t := range status.Tables {
		wasRenamed := strings.Contains(t.Restore.ID, " ") // See Plan.
		if selected.Has(t.Name) && wasRenamed == (r.As != "") {
			r.target.marks[t.Name] = t.Restore
		}
	}
	return nil
}

// earlierPoint returns the point of an archive from which an unfinished restore fills a table. If there
// is none and orFinished is true, it returns that of a finished restore.
func (t *target) earlierPoint(found *archive.Archive, orFinished bool) (point archive.Point, ok bool) {
	for _, name := range slices.Sorted(maps.Keys(t.marks)) {
		origin, _, _ := strings.Cut(t.marks[name].ID, " ")
		candidate, valid := archive.ParsePoint(origin)
		switch {
		case !valid || !found.Has(candidate):
		case t.marks[name].Closed:
			return candidate, true
		case orFinished:
			point = candidate
			ok = true
		}
	}
	return point, ok
}

// ResumedTarget lets the same command continue a restore, although the archive has grown since.
func (r *Restore) ResumedTarget(found *archive.Archive, wanted archive.Target) archive.Target {
	isExact := wanted.Point.Run != "" || wanted.Version.Index != 0
	point, ok := r.target.earlierPoint(found, r.Continue)
	if ok && !isExact && point.Time.Equal(wanted.Time) {
		r.Notes.Notef("continuing the earlier restore, with the archive as it was then")
		wanted.Point = point
	}
	return wanted
}

// Moment returns the value of --to that gives the rows of this restore again, or "" for files.
func (r *Restore) Moment() string {
	if r.archive == nil {
		return ""
	}
	return r.Origin
}

// Earlier reports whether the cluster has tables of an earlier restore from the same files or archive. For an archive, it
// also returns the value of --to that continues that restore.
func (r *Restore) Earlier() (to string, hasRun bool) {
	isOfThisRestore := func(source backup.Source) bool { return r.target.marks[source.Name].ID == r.all.ID }
	hasRun = slices.ContainsFunc(r.all.Sources, isOfThisRestore)
	if hasRun || r.archive == nil {
		return r.Moment(), hasRun
	}

	point, hasRun := r.target.earlierPoint(r.archive, true)
	return point.String(), hasRun
}
