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

// tableProgress is the progress of a run in one table.
type tableProgress struct {
	id         api.TableID
	name       string
	parts      []part // of its last copy
	needsCopy  bool
	copying    bool // that copy is under way
	large      bool
	asOf       time.Time // up to which the segments have its writes; zero: the base lacks the table
	lastReadAt time.Time // of the last round that has read it to its end
	mark       mark      // in that round
	hadChanges bool      // in that round
	changedAt  time.Time // of the last round in which it had changes
	problem    string    // why the last attempt to read it has failed
	logged     string    // the cause for which the log says that it is behind

	// Of a history table:
	history  bool
	after    string // the place in its log up to which the run has the changes
	anchor   anchor
	timeouts int // of its pages since it was last idle

	// Of another table:
	digest  *digest
	scans   int64     // that have found changes since its copy
	scanned time.Time // the start of the last scan, on the monotonic clock
	pending *scan     // that the segments do not have completely
}

func (p *tableProgress) position() tablePosition {
	if p.digest != nil {
		return tablePosition{Index: p.digest.index}
	}
	return tablePosition{Revision: p.anchor.version.Index}
}

// release closes the temporary files. It accepts nil.
func (p *tableProgress) release() {
	if p != nil {
		p.digest.close()
		p.pending.discard()
	}
}

// mark changes whenever a table may have changed. A node whose disk was put back has another incarnation.
type mark struct {
	owner    api.Incarnation // zero: unknown
	frontier uint64          // 0: unknown
}

func (m mark) hasOwnerOf(other mark) bool { return !m.owner.IsZero() && m.owner == other.owner }

// ownersOf returns marks without frontiers.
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

// survey describes the tables before a round reads any.
type survey struct {
	time     time.Time
	thorough bool      // the round trusts no hint that a table is idle
	enough   time.Time // a table that was read since then is not read again; zero: no such time
	clock    clock
	base     *manifest // only in the first round

	clockFault string // of the clocks, or of a stamp that the round has read

	marks    map[api.TableID]mark
	readable map[api.TableID]*tableProgress
	blocked  map[api.TableID]string // the causes of the tables that are behind and cannot be read
	dropped  []api.TableID
}

func (v *survey) hasMoved(p *tableProgress) bool {
	m := v.marks[p.id]
	return m.frontier == 0 || m.frontier != p.mark.frontier || !m.hasOwnerOf(p.mark)
}

func (v *survey) mustAsk(p *tableProgress) bool {
	if !p.history && !v.enough.IsZero() && !p.lastReadAt.Before(v.enough) {
		return false
	}
	return v.thorough || p.hadChanges || p.problem != "" || v.hasMoved(p)
}

// causeOf returns why a table has not reached the round's time, or "".
func (v *survey) causeOf(p *tableProgress) string {
	switch {
	case v.readable[p.id] == nil:
		return v.blocked[p.id]
	case p.problem != "":
		return p.problem
	case p.pending != nil:
		return storedBacklog
	case p.lastReadAt.Equal(v.time), !v.hasMoved(p):
		return ""
	case p.lastReadAt.Before(v.enough):
		return storedStopped
	case p.large:
		return storedLargeScan
	}
	return storedSmallScan
}

func wentBack(table string) error {
	cause := "table " + table + " has gone back to an earlier state, as it does when snapshots of disks are put back"
	return &uselessError{cause: cause, wentBack: true}
}

// tableSet follows the tables of a run: which exist, and how far the segments have each. It hands a
// tableProgress to the copier or the scanner for the time of a job.
type tableSet struct {
	*runScope

	byID      map[api.TableID]*tableProgress
	dropped   map[api.TableID]bool
	marks     map[api.TableID]mark // in the last list of tables
	listed    time.Time            // of that list
	highest   int64                // revision of all tables, so far
	wanted    []*tableProgress     // tables that need a copy
	unscanned bool                 // a table that can be read has not been since the run began to close
}

// takeWanted returns the tables that the last round has found in need of a copy, once.
func (ts *tableSet) takeWanted() []*tableProgress {
	wanted := ts.wanted
	ts.wanted = nil
	return wanted
}

// takeUpCopy follows the tables of a finished copy from there on.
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

// hasStateAfter reports whether the segments have some table as of a later time.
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
			if !strings.HasPrefix(piece.Name, copyStem) { // the manifest has the base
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

// checkIdentity returns an error if a table's id contradicts what the run has seen. One history uses no id twice.
func (ts *tableSet) checkIdentity(id api.TableID, name string, history bool) error {
	p := ts.byID[id]
	switch {
	case ts.dropped[id], p != nil && p.name != name, p != nil && p.history && !history:
		return wentBack(name)
	}
	return nil
}

// surveyTables compares the cluster's tables with those of the run.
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
		p.needsCopy = p.needsCopy || (!p.history && t.History != "")
		hint := hints[t.ID]
		v.marks[t.ID] = mark{owner: v.marks[t.ID].owner, frontier: frontierOf(&hint)}
		restored := t.Restore.Index != 0 // the hint may be from before its restore has ended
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

// absentAt returns the last time at which a table that is new to the run did not exist, or zero if the run knows none.
func (ts *tableSet) absentAt(table string, v *survey) time.Time {
	if v.base != nil && v.base.mayLack(table) {
		return time.Time{}
	}
	return ts.listed
}

// isClosed reports whether a restore or an import has not finished, so that the table has no rows for clients yet.
func isClosed(hint *api.Table) bool {
	return hint.Restore.Closed || hint.State == api.TableClosed || (hint.Activity != nil && hint.Activity.Closed)
}

// frontierOf returns 0 unless the owner has reported the frontier. Only then do the replicas have a lag.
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

// settleTables records how far a round has brought the tables, and which need a copy. It returns those that are behind, the
// oldest first.
func (ts *tableSet) settleTables(ctx context.Context, v *survey) (behind []lag) {
	ts.wanted = nil
	ts.unscanned = false
	var caughtUp []string
	var troubled []backup.Gap
	for _, p := range ts.byID {
		if v.readable[p.id] != nil && p.problem == "" && p.lastReadAt.Before(v.enough) {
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
		if ctx.Err() == nil && cause != p.logged && (!routine || v.time.Sub(p.asOf) > smallLag) {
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

// hints returns the tables as their owners last reported them, up to hintAge ago. A request for each idle table would
// wake its raft group. Without an answer, all tables are asked.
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
