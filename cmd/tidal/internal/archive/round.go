package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// round stores a segment, unless nothing has happened and the last one is recent. A thorough round trusts no hint that a
// table is idle.
func (r *run) round(ctx context.Context, thorough bool) error {
	if err := r.flush(ctx); err != nil { // while the bucket is down, the tables' history is the buffer
		return err
	}
	v := &survey{thorough: thorough, enough: r.closing}
	status, err := r.a.listTables(ctx)
	if err == nil {
		v.time = r.readClocks(ctx, &status)
		err = r.a.checkGrants(ctx)
	}
	var settings *Settings
	if err == nil {
		settings, err = r.changedSettings(ctx, &status)
	}
	if err != nil && r.eventful {
		return errors.Join(err, r.seal(ctx, false))
	}
	if err != nil {
		return err
	}
	for _, c := range r.copied {
		if err = r.takeUpCopy(c); err != nil {
			return err
		}
	}
	if err = r.surveyTables(ctx, &status, v); err != nil {
		return err
	}
	r.marks = v.marks
	r.listed = v.time
	if err = r.scanMoved(ctx, v); err != nil {
		return err
	}
	return r.writeSegment(ctx, v, settings)
}

// readClocks returns the time of a round. Of the node's clock, the archiver's and the run's, two outvote the third.
func (r *run) readClocks(ctx context.Context, status *api.Status) time.Time {
	own := r.a.o.Now()
	r.clock = r.clock.toward(status.Time)
	r.clockFault = describeSkew(status.Node, status.Time, own)
	if off := status.Time.Sub(r.clock.now()).Abs(); r.clockFault == "" && off > hintAge+2*status.Time.Sub(own).Abs() {
		r.clockFault = "the clock has jumped since the run began"
		r.askForSuccessor(ctx, r.clockFault)
	}
	// No two rounds have the same time, so the time tells in which round a table was read.
	return later(r.clock.now(), r.listed.Add(time.Millisecond))
}

// writeSegment is the second half of a round. settings may be nil.
func (r *run) writeSegment(ctx context.Context, v *survey, settings *Settings) error {
	name := segmentName{number: r.last.number + 1, time: v.time, extension: r.a.o.Recipients.extension()}
	h := header{Format: r.neededFormat(), Run: r.name, Number: name.number, Time: name.time, Previous: r.previous, Idle: r.idle}
	w, err := newSegmentWriter(h, r.a.o.Recipients)
	if err != nil {
		return err
	}
	if settings != nil {
		w.add(line{Settings: settings})
	}
	for _, c := range r.copied {
		w.add(line{Copy: &c.tableCopy})
	}
	r.copied = nil
	if err = r.addTables(ctx, w, v); err != nil {
		return err
	}
	if settings != nil {
		r.end.Settings = name.number
	}
	eventful := w.lines > 0
	behind := r.settleTables(ctx, v)
	if !eventful && !r.eventful && !v.thorough && slices.Equal(behind, r.behind) && name.time.Sub(r.last.time) < heartbeat {
		r.idle = name.time
		return nil
	}
	for _, l := range behind {
		w.add(line{Behind: &backup.Gap{Table: l.Table, Reason: l.Cause}})
	}
	name.partial = len(behind) > 0
	r.idle = time.Time{}
	r.eventful = eventful
	r.backlog = w.full()
	r.behind = behind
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
		delete(r.written.sizes, manifestName)
		r.written.problem = r.damaged(manifestName, errMissing)
		return &uselessError{r.written.problem.Error()}
	}
	if err := r.put(ctx, r.last.String(), r.pending); err != nil {
		return fmt.Errorf("store a segment: %w", err)
	}
	r.a.o.Log.DebugContext(ctx, "segment stored", "run", r.name, "segment", r.last.String(), "bytes", len(r.pending))
	r.recordSegment()
	r.pending = nil
	return nil
}

// changedSettings returns the cluster's settings if they differ from the last ones, and otherwise nil.
func (r *run) changedSettings(ctx context.Context, status *api.Status) (*Settings, error) {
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
	if err != nil || checksum(content) == r.settings {
		return nil, err
	}
	r.settings = checksum(content)
	return s, nil
}
