package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"tidal/node/backup/bucket"
)

const (
	// listPage is the number of objects that one list request to a bucket returns. Audits are
	// spaced so that they cost about one such request every auditRounds rounds.
	listPage    = 1000
	auditRounds = 6
)

// reporter keeps a record of the objects that a run has written, and audits the store against that
// record. It reports the run's health to the log, to the archiver's metrics and in the run's notes.
type reporter struct {
	*runScope

	tables       *tableSet // the reporter does not modify it
	written      storedRun
	earlier      []RunStatus // the runs before this one, the newest first
	tablesBehind int         // how many tables are behind in the last stored segment

	audited        time.Time
	failure        error // why rounds are failing, or nil after a successful round
	clockFault     string
	auditFault     string
	notes          int
	lastStoredNote []byte // the content of the last note that was stored
}

func newReporter(scope *runScope, tables *tableSet, earlier *Archive) *reporter {
	rp := &reporter{
		runScope: scope,
		tables:   tables,
		audited:  time.Now(),
		written: storedRun{
			folder: scope.folder,
			name:   scope.name,
			sizes:  map[string]int64{},
			note:   note{Format: firstFormat},
		},
	}
	for _, old := range earlier.order {
		old.superseded = true
		rp.earlier = append(rp.earlier, old.status(earlier.now))
	}
	return rp
}

func (rp *reporter) recordManifest(m *manifest, content []byte) {
	rp.written.manifest = *m
	rp.written.manifestSum = checksum(content)
	rp.written.sizes[manifestName] = int64(len(content))
}

// recordLostManifest notes that the run's manifest is gone from the store, and returns the error
// that ends the run.
func (rp *reporter) recordLostManifest() error {
	delete(rp.written.sizes, manifestName)
	rp.written.problem = rp.damaged(manifestName, errMissing)
	return &brokenRunError{cause: rp.written.problem.Error()}
}

func (rp *reporter) recordParts(parts []part) {
	for _, p := range parts {
		rp.written.sizes[p.Name] = p.Size
	}
}

func (rp *reporter) recordClockFault(fault string) {
	rp.clockFault = fault
}

// recordSegment adds a segment that has just been stored to the record. behind lists the tables
// that are behind in it.
func (rp *reporter) recordSegment(name segmentName, size int, behind []lag, hasChanges bool) {
	w := &rp.written
	w.segments = append(w.segments, name)
	w.sizes[name.String()] = int64(size)
	rp.tablesBehind = len(behind)
	if len(behind) > 0 && w.note.Oldest != behind[0] {
		w.note.Oldest = behind[0]
		w.note.Segment = name.number
	}
	if name.last {
		rp.noteProgress()
	}
	if hasChanges {
		w.note.Copies = rp.tables.neededCopies()
	}
}

func (rp *reporter) noteProgress() {
	w := &rp.written
	w.note.Counted = len(w.segments)
	w.note.Bytes = w.segmentBytes(w.note.Counted)
	w.note.Reached = rp.tables.reached()
}

// logFailure records the result of a round. To keep the log short, it logs only when rounds begin
// to fail, when a temporary failure becomes a lasting one or the reverse, and when rounds succeed
// again.
func (rp *reporter) logFailure(ctx context.Context, err error) {
	switch {
	case endsRun(err):
		rp.failure = err
	case ctx.Err() != nil:
		return
	case err == nil && rp.failure != nil:
		rp.a.o.Log.InfoContext(ctx, "segments are stored again", "run", rp.name)
		rp.failure = nil
	case err != nil && (rp.failure == nil || isLasting(err) != isLasting(rp.failure)):
		rp.a.o.Log.WarnContext(ctx, "no segment is stored until this works again", "run", rp.name, "error", err)
		rp.failure = err
	}
	if err != nil {
		rp.a.report(func(h *Health) { h.Failures++ })
	}
}

func isLasting(err error) bool {
	return isBrokenRun(err) || errors.Is(err, bucket.ErrRefused) || errors.Is(err, ErrConfined)
}

// report passes the result of a round to the log, the archiver's health and the run's notes.
func (rp *reporter) report(ctx context.Context, err error) {
	rp.logFailure(ctx, err)
	n := &rp.written.note
	n.Stalled = ""
	if rp.failure != nil {
		n.Stalled = rp.failure.Error()
	}
	fault := cmp.Or(rp.clockFault, rp.auditFault, rp.a.baseFault())
	if isLasting(rp.failure) {
		fault = n.Stalled
	}
	switch fault {
	case n.Fault:
	case "":
		rp.a.o.Log.InfoContext(ctx, "the fault of the archive has ended", "run", rp.name)
	default:
		rp.a.o.Log.WarnContext(ctx, "the archive has a fault", "run", rp.name, "fault", fault)
	}
	n.Fault = fault
	verdict := assess(append([]RunStatus{rp.written.status(rp.a.o.Now())}, rp.earlier...))
	rp.a.publish(rp.name, verdict, rp.tablesBehind, errors.Is(rp.failure, bucket.ErrRefused))
	if err = rp.storeNote(ctx); err != nil {
		rp.a.o.Log.DebugContext(ctx, "the note is stored after the next round", "run", rp.name, "error", err)
	}
}

// storeNote stores the run's note if that has changed.
func (rp *reporter) storeNote(ctx context.Context) error {
	content, err := json.Marshal(rp.written.note)
	if err != nil {
		return err
	}
	_, hasManifest := rp.written.sizes[manifestName]
	unchanged := bytes.Equal(content, rp.lastStoredNote)
	nothingToSay := rp.notes == 0 && rp.written.note.isEmpty()
	if !hasManifest || unchanged || nothingToSay {
		return nil
	}
	rp.notes++ // Use a new number even after a failed upload, because the failed note may have arrived.
	rp.lastStoredNote = nil
	if err = rp.put(ctx, noteName(rp.notes), content); err == nil {
		rp.lastStoredNote = content
	}
	return err
}

// audit compares the run's objects in the store with those that were written, if an audit is due.
// It returns an error if the run is damaged and must be replaced.
func (rp *reporter) audit(ctx context.Context) error {
	pages := 1 + (len(rp.written.sizes)+rp.notes)/listPage
	if time.Since(rp.audited) < time.Duration(pages)*min(auditRounds*rp.a.o.Every, heartbeat) {
		return nil
	}
	rp.audited = time.Now()
	found := storedRun{folder: rp.folder, name: rp.name}
	found.readManifest(ctx)
	if err := found.listObjects(ctx); err != nil {
		if rp.failure == nil && ctx.Err() == nil { // an outage is no fault, since it already shows in the archive's age
			rp.auditFault = "the archiver cannot check its run: " + err.Error()
		}
		return nil
	}
	rp.auditFault = ""
	rp.noteProgress()
	if content, err := json.Marshal(found.note); err == nil && found.problem == nil && !bytes.Equal(content, rp.lastStoredNote) {
		rp.lastStoredNote = nil
	}
	rp.written.problem = rp.findDamage(ctx, &found)
	if rp.written.problem != nil {
		return &brokenRunError{cause: rp.written.problem.Error()}
	}
	return nil
}

func (rp *reporter) findDamage(ctx context.Context, found *storedRun) error {
	if isDamage(found.problem) || errors.Is(found.problem, bucket.ErrCold) {
		return found.problem
	}
	if found.cold != nil {
		return found.cold
	}
	if found.manifestSum != "" && found.manifestSum != rp.written.manifestSum {
		return rp.damaged(manifestName, errors.New("it has been changed"))
	}
	for name, size := range rp.written.sizes {
		err := found.checkSize(name, size)
		if errors.Is(err, errMissing) && rp.getOnce(ctx, name, new(bytes.Buffer)) == nil { // some servers list an object late
			continue
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
