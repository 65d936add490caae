package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/bucket"
	"tidal/node/api"
)

// Errors of a location.
var (
	ErrNoArchive       = errors.New("there is no archive")
	ErrSeveralClusters = errors.New("it holds the archives of several clusters")
)

// storedRun is a run as the names of its objects show it.
type storedRun struct {
	folder

	name     string
	began    time.Time
	segments []segmentName    // by number
	sizes    map[string]int64 // of the objects that an archiver has made
}

// from and to bound the moments of a run that has segments.
func (r *storedRun) from() time.Time { return r.segments[0].time }
func (r *storedRun) to() time.Time   { return r.segments[len(r.segments)-1].time }

func (r *storedRun) closed() bool { return len(r.segments) > 0 && r.segments[len(r.segments)-1].last }

// checkNumber returns an error unless the segment at an index follows the one before it.
func (r *storedRun) checkNumber(i int) error {
	switch n := r.segments[i]; {
	case n.number > i+1:
		return r.damaged(fmt.Sprintf("%09d-*", i+1), errMissing)
	case n.number < i+1:
		return r.damaged(n.String(), errors.New("another segment has its number"))
	}
	return nil
}

// readManifest also returns the checksum of the object.
func (r *storedRun) readManifest(ctx context.Context) (m manifest, sum string, _ error) {
	var content bytes.Buffer
	if err := r.get(ctx, manifestName, &content); err != nil {
		return m, "", err
	}
	switch err := json.Unmarshal(content.Bytes(), &m); {
	case m.Format > format:
		return m, "", fmt.Errorf("%w: %s has format %d, and this release reads up to format %d", ErrNewer, r.nameOf(manifestName), m.Format, format)
	case err != nil || m.Format < 1 || m.Run != r.name:
		return m, "", r.damaged(manifestName, errors.New("it is not the manifest of this run"))
	}
	return m, checksum(content.Bytes()), nil
}

// listClusters returns the folders at the top of a store that are named like a cluster's id.
func listClusters(ctx context.Context, store bucket.Store) (ids []string, _ error) {
	entries, err := store.List(ctx, "")
	for _, e := range entries {
		var id api.ClusterID
		if e.Folder && id.UnmarshalText([]byte(e.Name)) == nil && id.String() == e.Name {
			ids = append(ids, e.Name)
		}
	}
	return ids, err
}

// listRuns returns the runs in a cluster's folder, oldest first, without their objects.
func listRuns(ctx context.Context, store bucket.Store, cluster string) (runs []*storedRun, _ error) {
	entries, err := store.List(ctx, cluster)
	for _, e := range entries {
		if began, ok := parseRunName(e.Name); ok && e.Folder {
			runs = append(runs, &storedRun{folder: folder{store, path.Join(cluster, e.Name)}, name: e.Name, began: began})
		}
	}
	slices.SortFunc(runs, func(a, b *storedRun) int { return strings.Compare(a.name, b.name) })
	return runs, err
}

// listObjects fills in the run's objects.
func (r *storedRun) listObjects(ctx context.Context) error {
	entries, err := r.store.List(ctx, r.path)
	r.segments, r.sizes = nil, map[string]int64{}
	for _, e := range entries {
		name, isSegment := parseSegmentName(e.Name)
		if e.Folder || (!isSegment && !isPartName(e.Name) && e.Name != manifestName) {
			continue
		}
		r.sizes[e.Name] = e.Size
		if isSegment {
			r.segments = append(r.segments, name)
		}
	}
	slices.SortFunc(r.segments, func(a, b segmentName) int { return cmp.Compare(a.number, b.number) })
	return err
}

// Archive is the list of a store's runs. It is used by one goroutine.
type Archive struct {
	runs []*storedRun // oldest first; each has objects
}

// Open lists the archive in a store. The store may also be the folder of one cluster.
func Open(ctx context.Context, store bucket.Store) (*Archive, error) {
	clusters, err := listClusters(ctx, store)
	if err != nil {
		return nil, err
	}
	if len(clusters) > 1 {
		return nil, fmt.Errorf("%w: %s", ErrSeveralClusters, strings.Join(clusters, ", "))
	}
	runs, err := listRuns(ctx, store, strings.Join(clusters, ""))
	for i := 0; i < len(runs) && err == nil; i++ {
		err = runs[i].listObjects(ctx)
	}
	runs = slices.DeleteFunc(runs, func(r *storedRun) bool { return len(r.sizes) == 0 })
	if err == nil && len(runs) == 0 {
		err = ErrNoArchive
	}
	return &Archive{runs: runs}, err
}

// usable returns the runs that have segments, the one that reaches furthest first.
func (a *Archive) usable() []*storedRun {
	runs := slices.DeleteFunc(slices.Clone(a.runs), func(r *storedRun) bool { return len(r.segments) == 0 })
	slices.Reverse(runs)
	slices.SortStableFunc(runs, func(x, y *storedRun) int { return y.to().Compare(x.to()) })
	return runs
}
