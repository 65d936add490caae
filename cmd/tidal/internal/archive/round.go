package archive

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// round stores a segment, unless nothing has happened and the last one is recent. A thorough round trusts no hint that a
// table is idle.
func (r *run) round(ctx context.Context, thorough bool) error {
	if err := r.chain.flush(ctx); err != nil { // while the bucket is down, the tables' history is the buffer
		return err
	}
	v := &survey{thorough: thorough, enough: r.closing}
	if r.chain.last.number == 0 {
		v.base = &r.reporter.written.manifest
	}
	status, err := r.a.listTables(ctx)
	if err == nil {
		r.readClocks(ctx, &status, v)
		defer func() { r.reporter.recordClockFault(v.clockFault) }()
		err = r.a.checkGrants(ctx)
	}
	var settings *Settings
	if err == nil {
		settings, err = r.readSettings(ctx, &status)
	}
	if err != nil && r.chain.lastHadChanges {
		return errors.Join(err, r.chain.seal(ctx, false))
	}
	if err != nil {
		return err
	}
	for _, c := range r.copies.finished {
		r.reporter.recordParts(c.Parts)
		if err = r.tables.takeUpCopy(c); err != nil {
			return err
		}
	}
	if err = r.tables.surveyTables(ctx, &status, v); err != nil {
		return err
	}
	if err = r.scans.scanMoved(ctx, v); err != nil {
		return err
	}
	return r.writeSegment(ctx, v, settings)
}

// readClocks gives a round its time. Of the node's clock, the archiver's and the run's, two outvote the third.
func (r *run) readClocks(ctx context.Context, status *api.Status, v *survey) {
	own := r.a.o.Now()
	r.clock = r.clock.toward(status.Time)
	v.clockFault = describeSkew(status.Node, status.Time, own)
	if off := status.Time.Sub(r.clock.now()).Abs(); v.clockFault == "" && off > hintAge+2*status.Time.Sub(own).Abs() {
		v.clockFault = "the clock has jumped since the run began"
		r.askForSuccessor(ctx, v.clockFault)
	}
	// No two rounds have the same time, so the time tells in which round a table was read.
	v.time = later(r.clock.now(), r.tables.listed.Add(time.Millisecond))
	v.clock = r.clock
}

// writeSegment is the second half of a round. settings may be nil.
func (r *run) writeSegment(ctx context.Context, v *survey, settings *Settings) error {
	w, err := r.chain.begin(v.time, r.tables.neededFormat(), settings)
	if err != nil {
		return err
	}
	r.copies.announce(w)
	if err = r.tables.addTables(ctx, w, v); err != nil {
		return err
	}
	behind := r.tables.settleTables(ctx, v)
	return r.chain.store(ctx, w, v, behind, r.tables.highest)
}

// readSettings returns the cluster's settings. It returns nil if they lack a table that was dropped
// since the round listed it, which would otherwise have no settings at its last moment.
func (r *run) readSettings(ctx context.Context, status *api.Status) (*Settings, error) {
	contents, err := backup.ReadSettings(ctx, r.a.o.Client)
	if err == nil {
		err = r.a.checkCluster(contents.ClusterID)
	}
	if err != nil {
		return nil, err
	}
	s := &Settings{Access: contents.Access, Marks: contents.Marks, Certificates: contents.Certificates, History: map[string]api.History{}}
	for _, t := range status.Tables {
		if r.chain.last.number > 0 && lacksTable(s.Marks, &t) {
			return nil, nil
		}
		if t.History != "" {
			s.History[t.Name] = t.History
		}
	}
	if s.Certificates != nil {
		s.Certificates.Time = time.Time{} // the segment has it
	}
	return s, nil
}

func lacksTable(marks *backup.Marks, t *api.Table) bool {
	if marks == nil {
		return true
	}
	_, found := marks.Replicas[t.Name]
	return !found && len(marks.Replicas) > 0 // an older node reports no replica counts
}
