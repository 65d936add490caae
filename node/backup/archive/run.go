package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/bucket"
	"tidal/node/kit/sleep"
)

// heartbeat is the interval at which a segment is stored even if nothing has changed.
const heartbeat = time.Minute

// brokenRunError reports that further segments would not bring a run up to date, so that another
// run must begin.
type brokenRunError struct {
	cause    string
	wentBack bool // the cluster has lost writes that the run has
}

func (e *brokenRunError) Error() string { return e.cause }

func isBrokenRun(err error) bool {
	_, broken := errors.AsType[*brokenRunError](err)
	return broken
}

func endsRun(err error) bool { return isBrokenRun(err) || errors.Is(err, ErrOtherCluster) }

// runScope is the state that the parts of a run share. It never changes, so background copies and
// scans may read it too.
type runScope struct {
	folder

	a    *Archiver
	name string
	jobs *jobs
}

// run writes one run of the archive: a base and the segments after it. It decides when a round
// takes place, and calls its five parts, from tables to reporter, to carry the round out. Only a
// part's own methods change that part's fields. One goroutine at a time uses a run. Copies and
// scans are background jobs, and the next round collects their results.
type run struct {
	*runScope

	tables   *tableSet
	copies   *copier
	scans    *scanner
	chain    *segmentChain
	reporter *reporter

	began        time.Time
	clock        clock
	successor    chan struct{} // tells the archiver to begin another run; capacity 1
	outdated     bool          // the run has asked to be replaced
	closingSince time.Time     // the time of the first round in close, or zero before that
}

func newRun(a *Archiver, status *api.Status, earlier *Archive) *run {
	name := newRunName(status.Time)
	scope := &runScope{
		folder: folder{a.o.Store, path.Join(a.cluster.String(), name)},
		a:      a,
		name:   name,
		jobs:   &jobs{stopped: make(chan struct{})},
	}
	r := &run{runScope: scope, began: time.Now(), clock: clockAt(status.Time), successor: make(chan struct{}, 1)}
	r.tables = &tableSet{
		runScope: scope,
		byID:     map[api.TableID]*tableProgress{},
		dropped:  map[api.TableID]bool{},
		marks:    ownersOf(status),
		listed:   r.clock.now(),
	}
	r.copies = &copier{runScope: scope, tables: r.tables, ended: make(chan *copyJob, maxCopies)}
	r.scans = &scanner{runScope: scope, tables: r.tables}
	r.reporter = newReporter(scope, r.tables, earlier)
	r.chain = &segmentChain{runScope: scope, reporter: r.reporter}
	return r
}

// jobs runs the copies and scans of a run in the background. A job outlives the round that starts
// it, and continues even after the archiver is told to stop. Only run.release cancels it.
type jobs struct {
	stopped chan struct{}
	running sync.WaitGroup
}

func (j *jobs) start(ctx context.Context, job func(context.Context)) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	j.running.Go(func() {
		defer cancel()
		job(ctx)
	})
	j.running.Go(func() {
		select {
		case <-j.stopped:
			cancel()
		case <-ctx.Done():
		}
	})
}

// release ends the jobs, and closes the temporary files.
func (r *run) release() {
	close(r.jobs.stopped)
	r.jobs.running.Wait()
	r.copies.release()
	r.scans.release()
	r.tables.release()
}

// firstRound retries until the run's first segment is stored, because giving up would waste the
// base. It fails if the bucket refuses the segment, the run cannot go on, or ctx ends.
func (r *run) firstRound(ctx context.Context) error {
	for {
		err := r.round(ctx, false)
		if endsRun(err) || errors.Is(err, bucket.ErrRefused) {
			return err
		}
		if err == nil {
			r.a.makeCurrent(r.name)
			r.reporter.report(ctx, nil)
			return nil
		}
		r.reporter.logFailure(ctx, err)
		if !sleep.For(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

// follow stores segments until ctx ends, the cluster is replaced or the run cannot go on, and then
// closes the run. It returns nil if the run has all writes up to its end.
func (r *run) follow(ctx context.Context) (err error) {
	defer r.release()
	tick := time.NewTicker(r.a.o.Every)
	defer tick.Stop()

	for !endsRun(err) {
		if r.chain.pending == nil && !time.Now().Before(r.copies.nextAt) {
			r.copies.startCopy(ctx, r.clock)
		}

		// After a full segment the next round follows at once, because more changes are waiting.
		if !r.chain.lastWasFull || err != nil {
			select {
			case <-tick.C:
			case c := <-r.copies.ended:
				r.copies.endCopy(ctx, c)
			case <-ctx.Done():
			}
		} else {
			r.copies.collect(ctx)
		}
		if ctx.Err() != nil {
			break
		}

		err = r.round(ctx, false)
		if !endsRun(err) {
			if auditErr := r.reporter.audit(ctx); auditErr != nil {
				err = auditErr
			}
		}
		r.reporter.report(ctx, err)
	}

	if isBrokenRun(err) {
		r.askForSuccessor(ctx, err.Error())
	}
	return r.close(ctx)
}

func (r *run) askForSuccessor(ctx context.Context, cause string) {
	if r.outdated {
		return
	}
	r.outdated = true
	r.a.o.Log.WarnContext(ctx, "another run must begin", "run", r.name, "cause", cause)
	r.successor <- struct{}{}
}

const (
	// closeTimeout is the time that a run may take to store its last segments once it is told to stop.
	closeTimeout = 15 * time.Second
	// sealTime is the part of closeTimeout that is reserved for the segment that marks the end of
	// the run.
	sealTime = time.Second
	// closePause is the time between two attempts, and between rounds that wait for a scan.
	closePause = 500 * time.Millisecond
)

// close stores the last changes, and then an empty segment that marks the end of the run. It keeps
// trying for closeTimeout. It returns an error if the run lacks any write that was made before the
// call.
func (r *run) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()

	failure := r.reporter.failure
	unstored := failure
	if !endsRun(failure) {
		unstored, failure = r.catchUp(ctx)
	}
	if broken, ok := errors.AsType[*brokenRunError](failure); ok && broken.wentBack {
		r.a.reportWentBack(ctx, r.name)
	}

	// The run is sealed even if it has not caught up, so that a reader can notice if its last changes get lost.
	sealErr := r.chain.seal(ctx, true)
	for sealErr != nil && !endsRun(sealErr) && sleep.For(ctx, closePause) {
		sealErr = r.chain.seal(ctx, true)
	}

	r.reporter.report(ctx, cmp.Or(failure, sealErr))
	r.logEnd(ctx, sealErr)
	if endsRun(sealErr) {
		return cmp.Or(unstored, sealErr)
	}
	return unstored
}

func (r *run) logEnd(ctx context.Context, sealErr error) {
	log := r.a.o.Log.With("run", r.name)
	if sealErr != nil {
		log.WarnContext(ctx, "the run was not closed", "error", sealErr)
		return
	}
	stored := r.chain.last.time
	if behind := r.chain.behind; len(behind) > 0 {
		stored = behind[0].Since
		log.WarnContext(ctx, "the run ends with tables that are behind", "tables", len(behind), "oldest", behind[0].Table, "cause", describeCause(behind[0].Cause))
	}
	log.InfoContext(ctx, "run closed", "segments", r.chain.last.number, "stored_up_to", stored)
}

// catchUp stores segments until the run has all writes from before the call, or the time is up. It
// skips the usual pauses between scans. unstored says why writes are still missing, and failure is
// the error of the last round.
func (r *run) catchUp(ctx context.Context) (unstored, failure error) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout-sealTime)
	defer cancel()
	unstored = errors.New("the bucket or the cluster did not answer in time")

	for ctx.Err() == nil {
		// The first round reads only the tables that are known to have changed, in case there is
		// not enough time to ask all tables.
		thorough := !r.closingSince.IsZero()
		err := r.round(ctx, thorough)
		if err != nil && ctx.Err() != nil { // an earlier failure says more than the time limit
			break
		}
		failure = err
		switch {
		case endsRun(err):
			return err, err
		case err != nil:
			if unstored != nil {
				unstored = err
			}
		case !thorough:
			r.closingSince = r.tables.listed
			continue
		default:
			unstored = r.checkCaughtUp()
			r.copies.startCopy(ctx, r.clock)
			if unstored == nil && r.isSettled() {
				return nil, nil
			}
		}
		if err != nil || !r.chain.lastWasFull {
			sleep.For(ctx, closePause)
		}
		r.copies.collect(ctx)
	}
	return unstored, failure
}

// checkCaughtUp returns an error if some table still lacks writes from before r.closingSince,
// unless that table is only between two scans. The error names the table.
func (r *run) checkCaughtUp() error {
	for _, l := range r.chain.behind {
		if !l.Since.After(r.closingSince) && !isBetweenScans(l.Cause) {
			return fmt.Errorf("table %s is behind: %s", l.Table, describeCause(l.Cause))
		}
	}
	return nil
}

// isSettled reports whether a further round would add nothing. That is not the case right after a
// scan, because a scan has a later timestamp than the segment that holds it. One more segment must
// follow, or a restore of the run's last moment would leave the scan out.
func (r *run) isSettled() bool {
	working := r.copies.running > 0 || r.scans.isWorking()
	unread := r.chain.lastWasFull || r.tables.unscanned
	return !working && !unread && !r.tables.hasStateAfter(r.chain.last.time)
}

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

	// The round's time is that of this list of the tables. All reads come after it, so they find the writes from before
	// that time.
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

	// The round cannot go on, but the last segment has changes, and needs a successor so that its loss would show.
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
