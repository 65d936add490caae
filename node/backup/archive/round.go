package archive

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// round reads what has changed in the cluster and stores it as a segment. It stores none if nothing
// has changed and the last segment is recent. A thorough round also reads the tables that their
// owners report as idle.
func (r *run) round(ctx context.Context, thorough bool) error {
	// Read nothing new until the pending segment is stored. While the bucket is down, the changes
	// wait in the tables' history.
	if err := r.chain.flush(ctx); err != nil {
		return err
	}
	v := &survey{thorough: thorough, closingSince: r.closingSince}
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
	if err = r.scans.scanChanged(ctx, v); err != nil {
		return err
	}
	return r.writeSegment(ctx, v, settings)
}

// readClocks sets the time of a round, and compares three clocks: the node's, this machine's and
// the run's. If the first two disagree, it reports a fault. If they agree with each other but not
// with the run's clock, the time has jumped, and it also asks for a new run.
func (r *run) readClocks(ctx context.Context, status *api.Status, v *survey) {
	own := r.a.o.Now()
	r.clock = r.clock.toward(status.Time)
	v.clockFault = describeSkew(status.Node, status.Time, own)
	runClockError := status.Time.Sub(r.clock.now()).Abs()
	tolerance := hintAge + 2*status.Time.Sub(own).Abs()
	if v.clockFault == "" && runClockError > tolerance {
		v.clockFault = "the clock has jumped since the run began"
		r.askForSuccessor(ctx, v.clockFault)
	}
	// No two rounds have the same time, so the time tells in which round a table was read.
	v.time = later(r.clock.now(), r.tables.listed.Add(time.Millisecond))
	v.clock = r.clock
}

// writeSegment writes the finished copies and the tables' changes into a segment, and stores it.
// settings may be nil.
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

// readSettings returns the cluster's settings. It returns nil if a table was dropped after the
// round listed it. The previous settings then stay in force, so that a restore of the table's last
// moment still finds its settings.
func (r *run) readSettings(ctx context.Context, status *api.Status) (*Settings, error) {
	contents, err := backup.ReadSettings(ctx, r.a.o.Client)
	if err == nil {
		err = r.a.checkCluster(contents.ClusterID)
	}
	if err != nil {
		return nil, err
	}
	s := &Settings{
		Access:       contents.Access,
		Marks:        contents.Marks,
		Certificates: contents.Certificates,
		History:      map[string]api.History{},
	}
	for _, t := range status.Tables {
		if r.chain.last.number > 0 && lacksTable(s.Marks, &t) {
			return nil, nil
		}
		if t.History != "" {
			s.History[t.Name] = t.History
		}
	}
	if s.Certificates != nil {
		s.Certificates.Time = time.Time{} // the segment's own time is used instead
	}
	return s, nil
}

func lacksTable(marks *backup.Marks, t *api.Table) bool {
	if marks == nil {
		return true
	}
	_, found := marks.Replicas[t.Name]
	return !found
}
