package archive

import (
	"context"
	"errors"
	"path"
	"sync"
	"time"

	"tidal/node/api"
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
