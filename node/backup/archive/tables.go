package archive

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

const hintsTimeout = 2 * time.Second

// tableProgress records how far a run has archived one table.
type tableProgress struct {
	id        api.TableID
	name      string
	parts     []part // the parts of the table's last copy
	needsCopy bool
	copying   bool // a copy of the table is under way
	large     bool
	// asOf is the time up to which the segments have the table's writes. It is zero if the base
	// lacks the table.
	asOf time.Time
	// lastReadAt is the time of the last round that read the table to its end.
	lastReadAt time.Time
	mark       mark      // the table's state in that round
	hadChanges bool      // that round found changes
	changedAt  time.Time // the time of the last round that found changes
	problem    string    // why the last attempt to read it has failed
	logged     string    // the last logged reason why the table is behind

	// These fields are used for a history table.
	history  bool
	after    string // the position in the log from which the next read continues
	anchor   anchor
	timeouts int // how many reads have timed out since the table was last idle

	// These fields are used for a table without history.
	digest  *digest
	scans   int64     // how many scans since the last copy count as revisions
	scanned time.Time // the start of the last scan, on the monotonic clock
	pending *scan     // a finished scan that is not completely written to segments yet
}

func (p *tableProgress) position() tablePosition {
	if p.digest != nil {
		return tablePosition{Index: p.digest.index}
	}
	return tablePosition{Revision: p.anchor.version.Index}
}

// release closes the table's temporary files. It does nothing if p is nil.
func (p *tableProgress) release() {
	if p != nil {
		p.digest.close()
		p.pending.discard()
	}
}

// mark is a cheap indicator of a table's state: while it stays the same, the table has not changed.
// Besides the log position it holds the owner's incarnation, because a node whose disk was restored
// from a snapshot can reach the same position with other rows.
type mark struct {
	owner    api.Incarnation // zero if it is unknown
	frontier uint64          // the log position that the owner has reported, or 0 if it is unknown
}

func (m mark) hasOwnerOf(other mark) bool { return !m.owner.IsZero() && m.owner == other.owner }

// ownersOf returns a mark for each table, in which only the owner is set.
func ownersOf(status *api.Status) map[api.TableID]mark {
	incarnations := map[string]api.Incarnation{}
	for _, m := range status.Members {
		if m.Lease != nil {
			incarnations[m.Node] = m.Lease.Incarnation
		}
	}
	marks := map[api.TableID]mark{}
	for _, t := range status.Tables {
		marks[t.ID] = mark{owner: incarnations[t.Owner]}
	}
	return marks
}

// survey holds what a round has found out about the tables before it reads their changes.
type survey struct {
	time     time.Time
	thorough bool // the round also reads tables that are reported as idle
	// closingSince is the time at which the run began to close, or zero. A table without history
	// that was scanned since then is not scanned again.
	closingSince time.Time
	clock        clock
	base         *manifest // only in the first round

	// clockFault describes a disagreement between the clocks, or a wrong timestamp that the round
	// has read.
	clockFault string

	marks    map[api.TableID]mark
	readable map[api.TableID]*tableProgress
	blocked  map[api.TableID]string // for each table that cannot be read, the reason
	dropped  []api.TableID
}

func (v *survey) mayHaveChanged(p *tableProgress) bool {
	m := v.marks[p.id]
	return m.frontier == 0 || m.frontier != p.mark.frontier || !m.hasOwnerOf(p.mark)
}

func (v *survey) mustAsk(p *tableProgress) bool {
	if !p.history && !v.closingSince.IsZero() && !p.lastReadAt.Before(v.closingSince) {
		return false
	}
	return v.thorough || p.hadChanges || p.problem != "" || v.mayHaveChanged(p)
}

// causeOf returns the reason why table p is not archived up to the round's time, or "" if it is.
func (v *survey) causeOf(p *tableProgress) string {
	switch {
	case v.readable[p.id] == nil:
		return v.blocked[p.id]
	case p.problem != "":
		return p.problem
	case p.pending != nil:
		return storedBacklog
	case p.lastReadAt.Equal(v.time), !v.mayHaveChanged(p):
		return ""
	case p.lastReadAt.Before(v.closingSince):
		return storedStopped
	case p.large:
		return storedLargeScan
	}
	return storedSmallScan
}

func wentBack(table string) error {
	cause := "table " + table + " has gone back to an earlier state, as it does when snapshots of disks are put back"
	return &brokenRunError{cause: cause, wentBack: true}
}

// tableSet tracks which tables exist, and how far a run has archived each. It lends a tableProgress
// to the copier or the scanner for the duration of a job.
type tableSet struct {
	*runScope

	byID    map[api.TableID]*tableProgress
	dropped map[api.TableID]bool
	marks   map[api.TableID]mark // the marks from the last listing of the tables
	listed  time.Time            // the time of that listing
	highest int64                // the highest revision of any table so far
	wanted  []*tableProgress     // tables that need a copy
	// unscanned means that some readable table has not been read since the run began to close.
	unscanned bool
}

// takeWanted returns the tables that need a copy according to the last round, and clears that list.
func (ts *tableSet) takeWanted() []*tableProgress {
	wanted := ts.wanted
	ts.wanted = nil
	return wanted
}

// takeUpCopy makes the run continue from the finished copy c: for each table in c, later rounds
// store the changes since that copy.
func (ts *tableSet) takeUpCopy(c *copyJob) error {
	c.Tables = slices.DeleteFunc(c.Tables, func(t copiedTable) bool {
		p := ts.byID[t.ID]
		return ts.dropped[t.ID] || (p != nil && !p.needsCopy) // a table that was created again may be in two copies
	})
	for _, t := range c.Tables {
		if err := ts.checkIdentity(t.ID, t.Name, t.Revision != 0); err != nil {
			return err
		}
		ts.byID[t.ID].release()
		ts.byID[t.ID] = c.positions[t.Name]
		delete(c.positions, t.Name)
		ts.highest = max(ts.highest, t.Revision)
	}
	c.release()
	return nil
}

// hasStateAfter reports whether any table is archived up to a time later than t.
func (ts *tableSet) hasStateAfter(t time.Time) bool {
	for _, p := range ts.byID {
		if p.asOf.After(t) {
			return true
		}
	}
	return false
}

// reached returns the value of note.Reached.
func (ts *tableSet) reached() map[api.TableID]tablePosition {
	const notedTables = 32 // a note is stored every minute, so it must stay small
	tables := slices.SortedFunc(maps.Values(ts.byID), func(a, b *tableProgress) int {
		return cmp.Or(b.changedAt.Compare(a.changedAt), cmp.Compare(a.id, b.id))
	})
	reached := map[api.TableID]tablePosition{}
	for _, p := range tables[:min(len(tables), notedTables)] {
		reached[p.id] = p.position()
	}
	return reached
}

// neededCopies returns the value of note.Copies.
func (ts *tableSet) neededCopies() map[string]int64 {
	sizes := map[string]int64{}
	for _, p := range ts.byID {
		for _, piece := range p.parts {
			if !strings.HasPrefix(piece.Name, copyStem) { // the manifest already lists the parts of the base
				break
			}
			sizes[piece.Name] = piece.Size
		}
	}
	return sizes
}

func (ts *tableSet) release() {
	for _, p := range ts.byID {
		p.release()
	}
}

// checkIdentity detects that the cluster's metadata was rolled back. A cluster never reuses a table
// id, so it is an error if a dropped table returns, if an id has another name, or if a history
// table no longer has history.
func (ts *tableSet) checkIdentity(id api.TableID, name string, history bool) error {
	p := ts.byID[id]
	renamed := p != nil && p.name != name
	lostHistory := p != nil && p.history && !history
	if ts.dropped[id] || renamed || lostHistory {
		return wentBack(name)
	}
	return nil
}

// surveyTables compares the tables in status with those that the run knows, and starts to track any
// new ones. It records in v which tables are readable, blocked or dropped. It returns an error if
// the cluster's metadata was rolled back.
func (ts *tableSet) surveyTables(ctx context.Context, status *api.Status, v *survey) error {
	hints := ts.a.hints(ctx)
	v.marks = ownersOf(status)
	v.readable = map[api.TableID]*tableProgress{}
	v.blocked = map[api.TableID]string{}

	for _, t := range status.Tables {
		if err := ts.checkIdentity(t.ID, t.Name, t.History != ""); err != nil {
			return err
		}
		if ts.byID[t.ID] == nil {
			ts.byID[t.ID] = &tableProgress{id: t.ID, name: t.Name, needsCopy: true, asOf: ts.absentAt(t.Name, v)}
		}
		p := ts.byID[t.ID]
		switchedToHistory := !p.history && t.History != ""
		if switchedToHistory {
			p.needsCopy = true
		}

		hint := hints[t.ID]
		v.marks[t.ID] = mark{owner: v.marks[t.ID].owner, frontier: frontierOf(&hint)}
		// If the table has been restored, ignore a hint that calls it closed. The hint may date
		// from before the end of the restore.
		restored := t.Restore.Index != 0
		switch {
		case t.Restore.Closed, isClosed(&hint) && !restored:
		case hint.State == api.TableNoQuorum:
			v.blocked[t.ID] = storedNoQuorum
		case p.needsCopy:
			p.large = hint.Usage != nil && hint.Usage.Bytes > smallBytes
			v.blocked[t.ID] = cmp.Or(p.problem, storedNotCopied)
		default:
			v.readable[t.ID] = p
		}
	}

	for _, id := range slices.Sorted(maps.Keys(ts.byID)) {
		if _, listed := v.marks[id]; !listed {
			v.dropped = append(v.dropped, id)
			ts.byID[id].release()
			delete(ts.byID, id)
			ts.dropped[id] = true
		}
	}

	ts.marks = v.marks
	ts.listed = v.time
	return nil
}

// absentAt returns the last time at which a newly found table is known not to have existed. It
// returns zero if there is no such time, because the base may have missed the table.
func (ts *tableSet) absentAt(table string, v *survey) time.Time {
	if v.base != nil && v.base.mayLack(table) {
		return time.Time{}
	}
	return ts.listed
}

// isClosed reports whether a table is closed to clients because a restore or an import into it has
// not finished.
func isClosed(hint *api.Table) bool {
	return hint.Restore.Closed || hint.State == api.TableClosed || (hint.Activity != nil && hint.Activity.Closed)
}

// frontierOf returns a table's frontier, which is its highest commit index, if the table's owner
// has reported it. Otherwise it returns 0. The replicas' lags in hint are set only if the owner has
// reported.
func frontierOf(hint *api.Table) uint64 {
	if hint.Frontier == nil || !slices.ContainsFunc(hint.Replicas, func(r api.Replica) bool { return r.Lag != nil }) {
		return 0
	}
	return *hint.Frontier
}

// addTables writes the dropped tables and the changes into a segment.
func (ts *tableSet) addTables(ctx context.Context, w *segmentWriter, v *survey) error {
	for _, id := range v.dropped {
		w.add(line{Dropped: id})
	}
	if err := ts.addScans(w, false); err != nil {
		return err
	}
	if err := ts.addChanges(ctx, w, v); err != nil {
		return err
	}
	return ts.addScans(w, true)
}

func (ts *tableSet) addScans(w *segmentWriter, large bool) error {
	for _, p := range ts.byID {
		if p.pending == nil || p.large != large || w.full() {
			continue
		}
		if err := addScan(w, p); err != nil {
			return err
		}
	}
	return nil
}

// neededFormat returns the lowest format that can hold the next segment.
func (ts *tableSet) neededFormat() int {
	for _, p := range ts.byID {
		if p.pending != nil {
			return scanFormat
		}
	}
	return firstFormat
}

// settleTables records how far each table is archived after a round, and which tables need a copy.
// It returns the tables that are behind, the furthest first.
func (ts *tableSet) settleTables(ctx context.Context, v *survey) (behind []lag) {
	ts.wanted = nil
	ts.unscanned = false
	var caughtUp []string
	var troubled []backup.Gap

	for _, p := range ts.byID {
		if v.readable[p.id] != nil && p.problem == "" && p.lastReadAt.Before(v.closingSince) {
			ts.unscanned = true
		}
		if p.hadChanges {
			p.changedAt = v.time
		}

		cause := v.causeOf(p)
		if cause == "" {
			if p.logged != "" {
				caughtUp = append(caughtUp, p.name)
			}
			p.logged = ""
			p.asOf = later(p.asOf, v.time)
			continue
		}

		behind = append(behind, lag{Table: p.name, Cause: cause, Since: p.asOf})
		if p.needsCopy && !p.copying && cause != storedNoQuorum {
			ts.wanted = append(ts.wanted, p)
		}

		routine := slices.Contains([]string{storedNotCopied, storedBacklog, storedSmallScan, storedLargeScan, storedStopped}, cause)
		worthLogging := !routine || v.time.Sub(p.asOf) > smallLag
		if ctx.Err() == nil && cause != p.logged && worthLogging {
			p.logged = cause
			troubled = append(troubled, backup.Gap{Table: p.name, Reason: describeCause(cause)})
		}
	}

	for _, text := range backup.DescribeGaps(sortGaps(troubled)) {
		ts.a.o.Log.WarnContext(ctx, "tables are behind", "run", ts.name, "cause", text)
	}
	if len(caughtUp) > 0 {
		ts.a.o.Log.InfoContext(ctx, "tables have caught up", "run", ts.name, "tables", len(caughtUp), "first", slices.Min(caughtUp))
	}

	slices.SortFunc(behind, func(a, b lag) int { return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.Table, b.Table)) })
	return behind
}

// hints returns the state of the tables as their owners last reported it, up to hintAge ago. This
// lets a round skip idle tables, whose raft groups a request would wake. If the reports are
// unavailable, it returns nil, and the round reads all tables.
func (a *Archiver) hints(ctx context.Context) map[api.TableID]api.Table {
	ctx, cancel := context.WithTimeout(ctx, hintsTimeout)
	defer cancel()
	status, err := a.o.Client.BestStatus(ctx, api.TableQuery{Limit: math.MaxInt})
	if err != nil || status.ClusterID != a.cluster {
		return nil
	}
	hints := map[api.TableID]api.Table{}
	for _, t := range status.Tables {
		hints[t.ID] = t
	}
	return hints
}
