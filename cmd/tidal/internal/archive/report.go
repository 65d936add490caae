package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/bucket"
)

const (
	// listPage is the number of objects in one answer of a bucket. An audit takes one such request for every auditRounds.
	listPage    = 1000
	auditRounds = 6
)

// recordSegment adds the pending segment, which has just been stored, to what a reader should find.
func (r *run) recordSegment() {
	w := &r.written
	w.segments = append(w.segments, r.last)
	w.sizes[r.last.String()] = int64(len(r.pending))
	if len(r.behind) > 0 && w.note.Oldest != r.behind[0] {
		w.note.Oldest = r.behind[0]
		w.note.Segment = r.last.number
	}
	if r.last.last {
		r.noteSegmentBytes()
	}
	if !r.eventful {
		return
	}
	w.note.Copies = map[string]int64{}
	for _, p := range r.tables {
		for _, piece := range p.parts {
			if !strings.HasPrefix(piece.Name, copyStem) { // the manifest has the base
				break
			}
			w.note.Copies[piece.Name] = piece.Size
		}
	}
}

func (r *run) noteSegmentBytes() {
	w := &r.written
	w.note.Counted = len(w.segments)
	w.note.Bytes = w.segmentBytes(w.note.Counted)
}

// logFailure logs the first failure of a series, a failure that no further attempt mends, and the end of the series.
func (r *run) logFailure(ctx context.Context, err error) {
	switch {
	case endsRun(err):
		r.failure = err
	case ctx.Err() != nil:
		return
	case err == nil && r.failure != nil:
		r.a.o.Log.InfoContext(ctx, "segments are stored again", "run", r.name)
		r.failure = nil
	case err != nil && (r.failure == nil || isLasting(err) != isLasting(r.failure)):
		r.a.o.Log.WarnContext(ctx, "no segment is stored until this works again", "run", r.name, "error", err)
		r.failure = err
	}
	if err != nil {
		r.a.report(func(h *Health) { h.Failures++ })
	}
}

func isLasting(err error) bool {
	return isUseless(err) || errors.Is(err, bucket.ErrRefused) || errors.Is(err, ErrConfined)
}

// report passes the result of a round to the log, the archiver's health and the run's notes.
func (r *run) report(ctx context.Context, err error) {
	r.logFailure(ctx, err)
	n := &r.written.note
	n.Stalled = ""
	if r.failure != nil {
		n.Stalled = r.failure.Error()
	}
	fault := cmp.Or(r.clockFault, r.auditFault, r.a.baseFault())
	if isLasting(r.failure) {
		fault = n.Stalled
	}
	switch fault {
	case n.Fault:
	case "":
		r.a.o.Log.InfoContext(ctx, "the fault of the archive has ended", "run", r.name)
	default:
		r.a.o.Log.WarnContext(ctx, "the archive has a fault", "run", r.name, "fault", fault)
	}
	n.Fault = fault
	r.a.publish(r, assess(append([]RunStatus{r.written.status(r.a.o.Now())}, r.earlier...)))
	if err = r.storeNote(ctx); err != nil {
		r.a.o.Log.DebugContext(ctx, "the note is stored after the next round", "run", r.name, "error", err)
	}
}

// storeNote stores the run's note if that has changed.
func (r *run) storeNote(ctx context.Context) error {
	content, err := json.Marshal(r.written.note)
	switch _, exists := r.written.sizes[manifestName]; {
	case err != nil, !exists, bytes.Equal(content, r.noted), r.notes == 0 && r.written.note.isEmpty():
		return err
	}
	r.notes++ // also after a failure, because that note may have arrived
	r.noted = nil
	if err = r.put(ctx, noteName(r.notes), content); err == nil {
		r.noted = content
	}
	return err
}

// audit compares the run in the store with what was written, if that is due. It returns an error if the run is useless.
func (r *run) audit(ctx context.Context) error {
	pages := 1 + (len(r.written.sizes)+r.notes)/listPage
	if time.Since(r.audited) < time.Duration(pages)*min(auditRounds*r.a.o.Every, heartbeat) {
		return nil
	}
	r.audited = time.Now()
	found := storedRun{folder: r.folder, name: r.name}
	found.readManifest(ctx)
	if err := found.listObjects(ctx); err != nil {
		if r.failure == nil && ctx.Err() == nil { // an outage shows in the age
			r.auditFault = "the archiver cannot check its run: " + err.Error()
		}
		return nil
	}
	r.auditFault = ""
	r.noteSegmentBytes()
	if content, err := json.Marshal(found.note); err == nil && found.problem == nil && !bytes.Equal(content, r.noted) {
		r.noted = nil
	}
	r.written.problem = r.findDamage(ctx, &found)
	if r.written.problem != nil {
		return &uselessError{r.written.problem.Error()}
	}
	return nil
}

func (r *run) findDamage(ctx context.Context, found *storedRun) error {
	if isDamage(found.problem) || errors.Is(found.problem, bucket.ErrCold) {
		return found.problem
	}
	if found.cold != nil {
		return found.cold
	}
	if found.manifestSum != "" && found.manifestSum != r.written.manifestSum {
		return r.damaged(manifestName, errors.New("it has been changed"))
	}
	for name, size := range r.written.sizes {
		err := found.checkSize(name, size)
		if errors.Is(err, errMissing) && r.getOnce(ctx, name, new(bytes.Buffer)) == nil { // some servers list an object late
			continue
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
