package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/backup"
	"tidal/node/backup/bucket"
)

// Open returns these errors if a store does not hold exactly one archive.
var (
	ErrNoArchive       = errors.New("there is no archive")
	ErrSeveralClusters = errors.New("it holds the archives of several clusters")
)

// listClusters returns the folders at the top of a store that are named like a cluster's id.
func listClusters(ctx context.Context, store bucket.Store) (ids []string, _ error) {
	entries, err := store.List(ctx, "")
	for _, e := range entries {
		if e.Folder && isClusterID(e.Name) {
			ids = append(ids, e.Name)
		}
	}
	return ids, err
}

// clusterFolder is the listing of a cluster's folder in the store: its runs and the records of its
// incidents.
type clusterFolder struct {
	folder

	names        []string     // the sorted names of all entries
	runs         []*storedRun // sorted by name; their objects are listed later
	recorded     []Incident
	acknowledged map[Incident]bool // the incidents that somebody has acknowledged
}

func listClusterFolder(ctx context.Context, store bucket.Store, cluster string) (*clusterFolder, error) {
	top := &clusterFolder{folder: folder{store, cluster}, acknowledged: map[Incident]bool{}}
	entries, err := top.list(ctx)
	slices.SortFunc(entries, func(a, b bucket.Entry) int { return strings.Compare(a.Name, b.Name) })
	for _, e := range entries {
		top.names = append(top.names, e.Name)
		if began, ok := parseRunName(e.Name); ok && e.Folder {
			top.runs = append(top.runs, &storedRun{
				folder: folder{store, top.nameOf(e.Name)},
				name:   e.Name,
				began:  began,
			})
		}
		if incident, ok := parseIncidentName(e.Name, lossPrefix); ok {
			top.recorded = append(top.recorded, incident)
		}
		if incident, ok := parseIncidentName(e.Name, seenPrefix); ok {
			top.acknowledged[incident] = true
		}
	}
	return top, err
}

// Archive gives read access to the runs in a store, as Open has listed them. Status describes them
// without a key, Verify reads every object, and Prepare reads the tables of a moment for a restore.
// It is not safe for concurrent use.
type Archive struct {
	top   *clusterFolder
	runs  []*storedRun // the runs that have any objects, sorted by name
	order []*storedRun // the runs that have segments, the newest first
	now   time.Time
}

// OpenOptions are the options of Open.
type OpenOptions struct {
	Now time.Time
	// Newest makes Open skip the runs that have ended and been replaced, unless they are needed to
	// restore the latest state.
	Newest bool
}

// Open lists the archive in a store. The store may also be the folder of one cluster.
func Open(ctx context.Context, store bucket.Store, o OpenOptions) (*Archive, error) {
	clusters, err := listClusters(ctx, store)
	if err != nil {
		return nil, err
	}
	if len(clusters) > 1 {
		return nil, fmt.Errorf("%w: %s", ErrSeveralClusters, strings.Join(clusters, ", "))
	}
	a, err := openCluster(ctx, store, strings.Join(clusters, ""), o)
	if err != nil {
		return nil, err
	}
	if len(a.runs) == 0 {
		return nil, ErrNoArchive
	}
	if o.Newest && a.endsInOneRun() {
		newest := a.order[0]
		isReplaced := func(r *storedRun) bool { return r.superseded || newest.hasOutlived(r) }
		a.order = slices.DeleteFunc(a.order, isReplaced)
		a.runs = slices.DeleteFunc(a.runs, isReplaced)
	}
	return a, nil
}

func openCluster(ctx context.Context, store bucket.Store, cluster string, o OpenOptions) (*Archive, error) {
	c := clockAt(o.Now)
	top, err := listClusterFolder(ctx, store, cluster)
	if err != nil {
		return nil, err
	}

	runs := top.runs
	var readers errgroup.Group
	readers.SetLimit(fetchers)
	for _, r := range runs {
		readers.Go(func() error {
			r.readManifest(ctx)
			return ctx.Err()
		})
	}
	if err = readers.Wait(); err != nil {
		return nil, err
	}

	a := &Archive{top: top}
	if o.Newest {
		if err = a.setRuns(ctx, withoutReplaced(runs), c); err != nil {
			return nil, err
		}
		// A run that has a manifest and no segment has replaced nothing yet.
		unfinished := slices.ContainsFunc(a.runs, func(r *storedRun) bool { return r.problem == nil && len(r.segments) == 0 })
		if a.endsInOneRun() && !unfinished {
			return a, nil
		}
	}
	return a, a.setRuns(ctx, runs, c)
}

func withoutReplaced(runs []*storedRun) []*storedRun {
	replaced := map[string]bool{}
	for _, r := range runs {
		for name, seen := range r.manifest.Follows {
			replaced[name] = replaced[name] || seen == wholeRun
		}
	}
	return slices.DeleteFunc(slices.Clone(runs), func(r *storedRun) bool { return replaced[r.name] })
}

// setRuns sets the runs of the archive. It lists the objects of each run that has not been listed yet.
func (a *Archive) setRuns(ctx context.Context, runs []*storedRun, c clock) error {
	var listers errgroup.Group
	listers.SetLimit(fetchers)
	for _, r := range runs {
		if r.sizes == nil {
			listers.Go(func() error { return r.listObjects(ctx) })
		}
	}
	err := listers.Wait()
	// Read the clock after the listing, because a slow listing can include segments that were
	// stored while it ran.
	a.now = c.now()
	a.runs = slices.DeleteFunc(slices.Clone(runs), func(r *storedRun) bool { return len(r.sizes) == 0 })
	a.order = newestFirst(a.runs, a.now)
	return err
}

// endsInOneRun reports whether the newest run has every table.
func (a *Archive) endsInOneRun() bool {
	return len(a.order) > 0 && !a.order[0].status(a.now).stored.IsZero()
}

// newestFirst returns the runs that have segments, the newest first. The order comes from their
// manifests, which name the runs that they follow. Timestamps decide only where the manifests leave
// the order open.
func newestFirst(all []*storedRun, now time.Time) (order []*storedRun) {
	rest := slices.DeleteFunc(slices.Clone(all), func(r *storedRun) bool { return len(r.segments) == 0 })
	slices.SortFunc(rest, func(x, y *storedRun) int {
		return cmp.Or(y.credibleEnd(now).Compare(x.credibleEnd(now)), y.to().Compare(x.to()), strings.Compare(y.name, x.name))
	})

	newer := map[*storedRun]int{} // for each run, how many runs in rest supersede it
	for _, r := range rest {
		for _, other := range rest {
			if r.supersedes(other) {
				other.superseded = true
				newer[other]++
			}
		}
	}

	for len(rest) > 0 {
		i := slices.IndexFunc(rest, func(r *storedRun) bool { return newer[r] == 0 })
		// There is none if the runs supersede each other in a cycle, which only forged manifests can cause.
		i = max(i, 0)
		r := rest[i]
		order = append(order, r)
		rest = slices.Delete(rest, i, i+1)
		for _, other := range rest {
			if r.supersedes(other) {
				newer[other]--
			}
		}
	}
	return order
}

// lastSegmentNumbers returns the number of the last segment of each run, or wholeRun for a closed
// run. A new run stores this as manifest.Follows.
func (a *Archive) lastSegmentNumbers() map[string]int {
	lengths := map[string]int{}
	for _, r := range a.order {
		lengths[r.name] = r.segments[len(r.segments)-1].number
		if r.closed() {
			lengths[r.name] = wholeRun
		}
	}
	return lengths
}

// Verify reads every object of the archive. The returned status describes any damage, and lists the
// periods that can still be restored.
func (a *Archive) Verify(ctx context.Context, o ReadOptions) (Status, error) {
	lastSeen := map[tableKey]time.Time{}
	var existing map[tableKey]time.Time
	status, err := a.describe(func(r *storedRun, s *RunStatus) error {
		reader := &runReader{storedRun: r, o: o}
		reader.o.Progress = func(step string, done, total int64) { o.Progress("run "+r.name+": "+step, done, total) }
		f := newFold(Target{}, r.manifest.Scans)
		err := reader.foldSegments(ctx, f)
		copyErr := reader.readCopies(ctx, f.copies, backup.Verify, func(*tableCopy, *backup.File) {})
		if copyErr != nil {
			err = copyErr
		}
		s.Losses = f.losses
		switch {
		case err == nil:
			existing = f.existing()
			maps.Copy(lastSeen, existing)
			maps.Copy(lastSeen, f.dropped)
			maps.DeleteFunc(lastSeen, func(t tableKey, _ time.Time) bool { return f.uncopied[t.name] != "" })
		case isDamage(err):
			s.Damage = err.Error()
			s.To = reader.lastGoodTime
			if s.stored.After(reader.lastGoodTime) {
				s.stored = reader.lastGoodTime
			}
		case errors.Is(err, ErrWrongIdentity), errors.Is(err, bucket.ErrRefused), errors.Is(err, ErrNewer):
			s.Unreadable = err.Error()
			s.stored = time.Time{}
		default:
			return err
		}
		return nil
	})

	for t := range existing {
		delete(lastSeen, t)
	}
	status.Dropped = listDropped(lastSeen)
	return status, err
}

// listDropped returns the dropped tables, the most recently dropped first.
func listDropped(lastSeen map[tableKey]time.Time) (all []Dropped) {
	for t, last := range lastSeen {
		all = append(all, Dropped{Table: t.name, Last: last})
	}
	slices.SortFunc(all, func(a, b Dropped) int { return cmp.Or(b.Last.Compare(a.Last), strings.Compare(a.Table, b.Table)) })
	return all
}
