package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/backup/bucket"
)

// storedRun holds what can be known about a run without the key: its manifest, its last note, and
// the names and sizes of its objects.
type storedRun struct {
	folder

	name     string
	began    time.Time
	segments []segmentName    // sorted by number
	sizes    map[string]int64 // the size of each object that an archiver has written, by name

	manifest    manifest
	manifestSum string
	problem     error // why the run cannot be read at all
	cold        error // set if one of the run's objects is in cold storage
	note        note
	superseded  bool // another run is known to be newer
}

// from and to return the times of the first and the last segment. The run must have segments.
func (r *storedRun) from() time.Time { return r.segments[0].time }
func (r *storedRun) to() time.Time   { return r.segments[len(r.segments)-1].time }

func (r *storedRun) closed() bool { return len(r.segments) > 0 && r.segments[len(r.segments)-1].last }

// checkSegment returns an error if r.segments[i] is empty, or if its number shows that a segment is
// missing or duplicated.
func (r *storedRun) checkSegment(i int) error {
	switch n := r.segments[i]; {
	case n.number > i+1:
		return r.damaged(fmt.Sprintf("%09d-*", i+1), errMissing)
	case n.number < i+1:
		return r.damaged(n.String(), errors.New("another segment has its number"))
	case r.sizes[n.String()] == 0:
		return r.damaged(n.String(), errors.New("it is empty"))
	}
	return nil
}

func (r *storedRun) checkSize(name string, want int64) error {
	switch size, found := r.sizes[name]; {
	case !found:
		return r.damaged(name, errMissing)
	case size != want:
		return r.damaged(name, fmt.Errorf("it has %d bytes instead of %d", size, want))
	}
	return nil
}

// segmentBytes returns the total size of the first count segments.
func (r *storedRun) segmentBytes(count int) (sum int64) {
	for _, n := range r.segments[:count] {
		sum += r.sizes[n.String()]
	}
	return sum
}

// checkSegmentBytes compares the total size of the segments with the size in the run's note. It
// skips the check if the note counts more segments than were listed, which can happen while the
// archiver is writing.
func (r *storedRun) checkSegmentBytes() error {
	count := r.note.Counted
	if count <= 0 || count > len(r.segments) || r.segmentBytes(count) == r.note.Bytes {
		return nil
	}
	return &DamageError{Object: r.path, Err: fmt.Errorf("its first %d segments have %d bytes instead of %d", count, r.segmentBytes(count), r.note.Bytes)}
}

// credibleEnd returns the time of the last segment that is not dated in the future, or zero.
func (r *storedRun) credibleEnd(now time.Time) time.Time {
	for _, n := range slices.Backward(r.segments) {
		if !isFuture(n.time, now) {
			return n.time
		}
	}
	return time.Time{}
}

// supersedes reports whether r is newer than every segment of the run other, according to r's
// manifest. Both runs must have segments.
func (r *storedRun) supersedes(other *storedRun) bool {
	seen := r.manifest.Follows[other.name]
	return seen == wholeRun || seen >= other.segments[len(other.segments)-1].number
}

// hasOutlived reports whether r began after the run other, and other has ended by the time of r's
// last segment. A run that was never closed counts as ended once r is two heartbeats ahead of it.
// Unlike supersedes, this covers an old archiver that kept writing after the new one had started.
func (r *storedRun) hasOutlived(other *storedRun) bool {
	if _, beganLater := r.manifest.Follows[other.name]; !beganLater || len(other.segments) == 0 {
		return false
	}
	lead := r.to().Sub(other.to())
	return lead > 2*heartbeat || (lead >= 0 && other.closed())
}

// readManifest reads the run's manifest. If that fails, it sets r.problem.
func (r *storedRun) readManifest(ctx context.Context) {
	var content bytes.Buffer
	r.problem = r.get(ctx, manifestName, &content)
	if r.problem != nil {
		return
	}
	var m manifest
	switch err := json.Unmarshal(content.Bytes(), &m); {
	case m.Format > format:
		r.problem = fmt.Errorf("%w: %s has format %d, and this release reads up to format %d", ErrNewer, r.nameOf(manifestName), m.Format, format)
	case err != nil || m.Format < 1 || m.Run != r.name:
		r.problem = r.damaged(manifestName, errors.New("it is not the manifest of this run"))
	default:
		r.manifest = m
		r.manifestSum = checksum(content.Bytes())
	}
}

// listObjects lists the run's objects and reads its last note. readManifest must be called first.
func (r *storedRun) listObjects(ctx context.Context) error {
	entries, err := r.list(ctx)
	if err != nil {
		return err
	}

	r.sizes = map[string]int64{}
	var lastNote string
	var cold []string
	for _, e := range entries {
		name, isSegment := parseSegmentName(e.Name)
		switch {
		case e.Folder:
			continue
		case isSegment:
			r.segments = append(r.segments, name)
		case isNoteName(e.Name):
			lastNote = max(lastNote, e.Name)
			e.Cold = false // no restore reads it
		case !isPartName(e.Name) && e.Name != manifestName:
			continue
		}
		r.sizes[e.Name] = e.Size
		if e.Cold {
			cold = append(cold, e.Name)
		}
	}

	slices.SortFunc(r.segments, func(a, b segmentName) int { return cmp.Compare(a.number, b.number) })
	if _, listed := r.sizes[manifestName]; listed && errors.Is(r.problem, errMissing) { // the base was completed meanwhile
		r.readManifest(ctx)
	}
	if r.problem == nil {
		r.cold = r.checkThawed(ctx, cold)
	}
	if lastNote != "" && r.problem == nil {
		r.readNote(ctx, lastNote)
	}
	return ctx.Err()
}

// checkThawed returns an error if one of the objects is unreadable because it is in cold storage.
// It has to try reading each one, because a listing still marks an object as cold after the object
// has been made readable again.
func (r *storedRun) checkThawed(ctx context.Context, objects []string) error {
	readers, ctx := errgroup.WithContext(ctx)
	readers.SetLimit(fetchers)
	for _, object := range objects {
		if ctx.Err() != nil {
			break
		}
		readers.Go(func() error {
			body, err := r.store.Get(ctx, r.nameOf(object))
			if err == nil {
				_ = body.Close() // it was not read
			}
			if errors.Is(err, bucket.ErrCold) {
				return err
			}
			return nil
		})
	}
	return readers.Wait()
}

func (r *storedRun) readNote(ctx context.Context, name string) {
	var content bytes.Buffer
	err := r.get(ctx, name, &content)
	if err == nil {
		err = json.Unmarshal(content.Bytes(), &r.note)
	}
	if err != nil {
		r.note = note{Fault: fmt.Sprintf("the archiver's note %s cannot be read: %v", r.nameOf(name), err)}
	}
}
