package archive

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"sync"
	"time"

	"tidal/cmd/tidal/internal/bucket"
	"tidal/node/api"
	"tidal/node/unstable/sleep"
)

const (
	// heartbeat is the interval of the segments of an idle cluster.
	heartbeat = time.Minute
	// maxCopies lets a small table be copied beside a large one.
	maxCopies        = 2
	longestCopyPause = 5 * time.Minute
)

// uselessError reports that further segments would not bring a run up to date, so that another run must begin.
type uselessError struct{ cause string }

func (e *uselessError) Error() string { return e.cause }

func isUseless(err error) bool {
	_, useless := errors.AsType[*uselessError](err)
	return useless
}

func endsRun(err error) bool { return isUseless(err) || errors.Is(err, ErrOtherCluster) }

// run is a run that is being written. One goroutine at a time uses it; its jobs read only the folder and the archiver.
type run struct {
	folder

	a         *Archiver
	name      string
	began     time.Time
	clock     clock
	jobs      jobs
	successor chan struct{} // asks for another run; capacity 1
	outdated  bool          // it has asked

	last     segmentName // that was built
	pending  []byte      // its content, until it is stored
	previous string      // its checksum
	eventful bool        // it has more than its time, so that another segment must prove that it exists
	backlog  bool        // it was full
	behind   []lag       // its tables that are behind, the oldest first
	idle     time.Time   // of the last round after it, which has found nothing to store
	end      trailer
	settings string // checksum of the last ones in a segment

	tables  map[api.TableID]*position
	dropped map[api.TableID]bool
	marks   map[api.TableID]mark // in the last list of tables
	listed  time.Time            // of that list
	closing time.Time            // of the first round of its end

	small, large lane
	unscanned    bool // a table that can be read has not been since the run began to close

	copies    int
	copying   int           // copies that are under way
	copyEnded chan *copyJob // capacity maxCopies
	copied    []*copyJob    // that no segment has announced yet
	wanted    []*position   // tables that need a copy
	copyPause time.Duration
	copyAt    time.Time // earliest start of the next one

	written    storedRun   // as a reader should find it
	earlier    []RunStatus // the runs before it, the newest first
	audited    time.Time
	failure    error // of the rounds since the last good one
	clockFault string
	auditFault string
	notes      int
	noted      []byte // the content of the last note that was stored
}

func newRun(a *Archiver, status *api.Status, earlier *Archive) *run {
	name := newRunName(status.Time)
	f := folder{a.o.Store, path.Join(a.cluster.String(), name)}
	r := &run{
		folder: f, a: a, name: name, began: time.Now(), clock: clockAt(status.Time), successor: make(chan struct{}, 1),
		jobs: jobs{stopped: make(chan struct{})}, audited: time.Now(), copyEnded: make(chan *copyJob, maxCopies),
		tables: map[api.TableID]*position{}, dropped: map[api.TableID]bool{}, marks: ownersOf(status),
		written: storedRun{folder: f, name: name, sizes: map[string]int64{}, note: note{Format: firstFormat}},
	}
	r.listed = r.clock.now()
	for _, old := range earlier.order {
		old.superseded = true
		r.earlier = append(r.earlier, old.status(earlier.now))
	}
	return r
}

// jobs are the copies and scans of a run. They outlive the round that starts them, and the order to stop.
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
	for range r.copying {
		r.copied = append(r.copied, <-r.copyEnded)
	}
	for _, c := range r.copied {
		c.release()
	}
	for _, s := range slices.Concat(r.small.scans, r.large.scans) {
		s.discard()
	}
	for _, p := range r.tables {
		p.release()
	}
}

// firstRound tries until a segment is stored: it would be a waste to give the base up.
func (r *run) firstRound(ctx context.Context) error {
	for {
		err := r.round(ctx, false)
		if endsRun(err) || errors.Is(err, bucket.ErrRefused) {
			return err
		}
		if err == nil {
			r.a.makeCurrent(r)
			r.report(ctx, nil)
			return nil
		}
		r.logFailure(ctx, err)
		if !sleep.For(ctx, retryPause) {
			return ctx.Err()
		}
	}
}

// follow stores segments until ctx ends, the cluster is replaced or the run is useless, and then closes the run.
func (r *run) follow(ctx context.Context) (err error) {
	defer r.release()
	tick := time.NewTicker(r.a.o.Every)
	defer tick.Stop()
	for !endsRun(err) {
		if !time.Now().Before(r.copyAt) {
			r.startCopy(ctx)
		}
		if !r.backlog || err != nil {
			select {
			case <-tick.C:
			case c := <-r.copyEnded:
				r.endCopy(ctx, c)
			case <-ctx.Done():
			}
		} else if len(r.copyEnded) > 0 {
			r.endCopy(ctx, <-r.copyEnded)
		}
		if ctx.Err() != nil {
			break
		}
		err = r.round(ctx, false)
		if !endsRun(err) {
			err = cmp.Or(r.audit(ctx), err)
		}
		r.report(ctx, err)
	}
	if isUseless(err) {
		r.askForSuccessor(ctx, err.Error())
	}
	r.close(ctx)
	return err
}

func (r *run) askForSuccessor(ctx context.Context, cause string) {
	if r.outdated {
		return
	}
	r.outdated = true
	r.a.o.Log.WarnContext(ctx, "another run must begin", "run", r.name, "cause", cause)
	r.successor <- struct{}{}
}

// close stores the last changes, and an empty segment that marks the end.
func (r *run) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	err := r.failure
	if !endsRun(err) {
		reading, stopReading := context.WithTimeout(ctx, closeTimeout*4/5)
		defer stopReading()
		err = r.catchUp(reading)
	}
	sealErr := r.seal(ctx, true)
	r.report(ctx, cmp.Or(err, sealErr))
	if sealErr != nil {
		r.a.o.Log.WarnContext(ctx, "the run was not closed", "run", r.name, "error", sealErr)
		return
	}
	stored := r.last.time
	if len(r.behind) > 0 {
		stored = r.behind[0].Since
		r.a.o.Log.WarnContext(ctx, "the run ends with tables that are behind", "run", r.name, "tables", len(r.behind), "oldest", r.behind[0].Table, "cause", r.behind[0].Cause)
	}
	r.a.o.Log.InfoContext(ctx, "run closed", "run", r.name, "segments", r.last.number, "stored_up_to", stored)
}

// catchUp stores segments, without regard to the budget, until every table that can be read has the writes from before the call.
func (r *run) catchUp(ctx context.Context) error {
	began := time.Now()
	// The tables that are known to have moved come first, in case the time is too short to ask all.
	if err := r.round(ctx, false); err != nil {
		return err
	}
	r.closing = r.listed
	for time.Since(began) < closeTimeout*2/3 {
		if err := r.round(ctx, true); err != nil {
			return err
		}
		if r.copyPause == 0 {
			r.startCopy(ctx)
		}
		working := r.copying > 0 || r.small.done != nil || r.large.done != nil
		if !working && !r.backlog && !r.unscanned {
			return nil
		}
		if !r.backlog {
			sleep.For(ctx, closePause)
		}
		if len(r.copyEnded) > 0 {
			r.endCopy(ctx, <-r.copyEnded)
		}
	}
	return nil
}
