package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/kit/sleep"
)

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
