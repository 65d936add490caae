package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"tidal/cmd/tidal/internal/bucket"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/unstable/sleep"
)

const (
	// heartbeat is the interval of the segments of an idle cluster, and of the checks for changed settings.
	heartbeat        = time.Minute
	longestCopyPause = 5 * time.Minute
)

var errRunGone = errors.New("the run's base has gone from the archive, so another run begins")

// run is a run that is being written. One goroutine at a time uses it.
type run struct {
	folder

	a     *Archiver
	name  string
	began time.Time

	last     segmentName // that was built
	pending  []byte      // its content, until it is stored
	previous string      // its checksum
	eventful bool        // it has more than its time, so that another segment must prove that it exists
	backlog  bool        // it was full
	behind   int         // its tables that are behind
	idle     time.Time   // of the last round after it, which has found nothing to store
	failing  bool
	end      trailer

	tables map[api.TableID]*position

	settings   string // checksum of the last ones in a segment
	settingsAt time.Time

	copies    int
	copying   chan copyResult // nil while no copy runs
	copied    *tableCopy      // that no segment has announced yet
	wanted    []string        // tables that need a copy
	copyPause time.Duration
	copyAt    time.Time // earliest start of the next one
}

func newRun(a *Archiver, f folder, name string) *run {
	return &run{folder: f, a: a, name: name, began: time.Now(), tables: map[api.TableID]*position{}}
}

// firstRound tries until a segment is stored: it would be a waste to give the base up.
func (r *run) firstRound(ctx context.Context) error {
	for {
		err := r.round(ctx, false)
		if err == nil || errors.Is(err, ErrOtherCluster) || errors.Is(err, errRunGone) || errors.Is(err, bucket.ErrRefused) {
			return err
		}
		r.note(ctx, err)
		if !sleep.For(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

// follow stores segments until ctx ends or the cluster is replaced, and then closes the run. It also ends if the run has gone.
func (r *run) follow(ctx context.Context) (err error) {
	copying, stopCopy := context.WithCancel(ctx)
	defer stopCopy()
	tick := time.NewTicker(r.a.o.Every)
	defer tick.Stop()
	for !errors.Is(err, ErrOtherCluster) && !errors.Is(err, errRunGone) {
		if len(r.wanted) > 0 && r.copying == nil && r.copied == nil && r.pending == nil && !time.Now().Before(r.copyAt) {
			r.startCopy(copying, r.wanted)
		}
		if !r.backlog || err != nil {
			select {
			case <-tick.C:
			case result := <-r.copying:
				r.endCopy(ctx, result)
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			err = nil
			break
		}
		err = r.round(ctx, false)
		r.note(ctx, err)
	}
	stopCopy()
	if r.copying != nil {
		r.endCopy(copying, <-r.copying)
	}
	if !errors.Is(err, errRunGone) {
		r.close(ctx)
	}
	return err
}

// note logs the first failure of a series, and its end.
func (r *run) note(ctx context.Context, err error) {
	switch {
	case ctx.Err() != nil, errors.Is(err, ErrOtherCluster):
		return
	case err != nil && !r.failing:
		r.a.o.Log.WarnContext(ctx, "no segment is stored until this works again", "run", r.name, "error", err)
	case err == nil && r.failing:
		r.a.o.Log.InfoContext(ctx, "segments are stored again", "run", r.name)
	}
	r.failing = err != nil
	if r.failing {
		r.a.report(func(h *Health) { h.Failures++ })
	}
}

// close stores the last changes, and an empty segment that marks the end.
func (r *run) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	reading, stopReading := context.WithTimeout(ctx, closeTimeout*2/3)
	defer stopReading()
	r.note(ctx, r.round(reading, true))
	if err := r.seal(ctx, true); err != nil {
		r.a.o.Log.WarnContext(ctx, "the run was not closed", "run", r.name, "error", err)
		return
	}
	r.a.o.Log.InfoContext(ctx, "run closed", "run", r.name, "segments", r.last.number, "stored_up_to", r.last.time)
}

// round stores a segment, unless nothing has happened and the last one is recent. A thorough round trusts no hint that a
// table is idle.
func (r *run) round(ctx context.Context, thorough bool) error {
	if err := r.flush(ctx); err != nil { // while the bucket is down, the tables' history is the buffer
		return err
	}
	status, err := r.a.status(ctx)
	var settings *Settings
	if err == nil {
		settings, err = r.changedSettings(ctx, &status, thorough)
	}
	if err != nil && r.eventful {
		return errors.Join(err, r.seal(ctx, false))
	}
	if err != nil {
		return err
	}
	name := segmentName{number: r.last.number + 1, time: status.Time.UTC().Truncate(time.Millisecond), extension: r.a.o.Recipients.extension()}
	if name.time.Before(r.last.time) {
		name.time = r.last.time
	}
	w, err := newSegmentWriter(header{Run: r.name, Number: name.number, Time: name.time, Previous: r.previous, Idle: r.idle}, r.a.o.Recipients)
	if err != nil {
		return err
	}
	if settings != nil {
		w.add(line{Settings: settings})
		r.end.Settings = name.number
	}
	behind := r.addTables(ctx, w, &status, thorough)
	eventful := w.lines > 0
	for i := range behind {
		w.add(line{Behind: &behind[i]})
	}
	if !eventful && !r.eventful && !thorough && len(behind) == r.behind && name.time.Sub(r.last.time) < heartbeat {
		r.idle = name.time
		return nil
	}
	r.idle, name.partial = time.Time{}, len(behind) > 0
	r.eventful, r.backlog, r.behind = eventful, w.full(), len(behind)
	return r.finishSegment(ctx, name, w)
}

// seal stores an empty segment with the time of the last one.
func (r *run) seal(ctx context.Context, last bool) error {
	if err := r.flush(ctx); err != nil {
		return err
	}
	name := r.last
	name.number, name.last = name.number+1, last
	w, err := newSegmentWriter(header{Run: r.name, Number: name.number, Time: name.time, Previous: r.previous, Seal: true}, r.a.o.Recipients)
	if err != nil {
		return err
	}
	r.eventful = false
	return r.finishSegment(ctx, name, w)
}

func (r *run) finishSegment(ctx context.Context, name segmentName, w *segmentWriter) error {
	content, err := w.finish(r.end)
	if err != nil {
		return err
	}
	r.last, r.pending, r.previous = name, content, checksum(content)
	return r.flush(ctx)
}

// flush stores the pending segment. Every attempt sends the same bytes, because a failed one may have arrived.
func (r *run) flush(ctx context.Context) error {
	if r.pending == nil {
		return nil
	}
	if r.isGone(ctx, manifestName) { // as when a volume is not mounted any more
		return errRunGone
	}
	if err := r.put(ctx, r.last.String(), r.pending); err != nil {
		return fmt.Errorf("store a segment: %w", err)
	}
	r.a.o.Log.DebugContext(ctx, "segment stored", "run", r.name, "segment", r.last.String(), "bytes", len(r.pending))
	r.pending = nil
	r.a.report(func(h *Health) {
		h.TablesBehind = r.behind
		if !r.last.partial && r.last.time.After(h.Stored) {
			h.Stored = r.last.time
		}
	})
	return nil
}

// changedSettings returns the cluster's settings if they are due and differ from the last ones, and otherwise nil.
func (r *run) changedSettings(ctx context.Context, status *api.Status, thorough bool) (*Settings, error) {
	if !thorough && r.copied == nil && time.Since(r.settingsAt) < heartbeat {
		return nil, nil
	}
	contents, err := backup.ReadSettings(ctx, r.a.o.Client)
	if err == nil {
		err = r.a.checkCluster(contents.ClusterID)
	}
	if err != nil {
		return nil, err
	}
	s := &Settings{Access: contents.Access, Marks: contents.Marks, Certificates: contents.Certificates, History: map[string]api.History{}}
	for _, t := range status.Tables {
		if t.History != "" {
			s.History[t.Name] = t.History
		}
	}
	if s.Certificates != nil {
		s.Certificates.Time = time.Time{} // the segment has it
	}
	content, err := json.Marshal(s)
	r.settingsAt = time.Now()
	if err != nil || checksum(content) == r.settings {
		return nil, err
	}
	r.settings = checksum(content)
	return s, nil
}
