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

// Reasons why a table is behind. Segments store them, and a restore recognises those of scans.
const (
	causeNotCopied = "its rows were not copied yet"
	causeNoQuorum  = "it had no quorum"
	causeBacklog   = "the archiver had a backlog"
	causeUnread    = "its changes could not be read: "
	causeSmallScan = "it has no history, and was between two scans"
	causeLargeScan = "it has no history and is large, so its scans are paced"
	causeStopped   = "the archiver was stopped before it had scanned the table"
	causeOnlyBases = "it has no history, and an archiver of release 0.4.0 stores such a table only in the bases"
)

// position is the progress of a run in one table.
type position struct {
	id      api.TableID
	name    string
	parts   []part // of its last copy
	lost    bool   // it needs a copy
	copying bool   // that copy is under way
	large   bool
	asOf    time.Time // up to which the segments have its writes; zero: the base lacks the table
	asked   time.Time // of the last round that has read it to its end
	mark    mark      // in that round
	busy    bool      // it had changes in that round
	problem string    // why the last attempt to read it has failed
	logged  string    // the cause for which the log says that it is behind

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

// release closes the temporary files. It accepts nil.
func (p *position) release() {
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

	marks    map[api.TableID]mark
	readable map[api.TableID]*position
	blocked  map[api.TableID]string // the causes of the tables that are behind and cannot be read
	dropped  []api.TableID
}

func (v *survey) hasMoved(p *position) bool {
	m := v.marks[p.id]
	return m.frontier == 0 || m.frontier != p.mark.frontier || !m.hasOwnerOf(p.mark)
}

func (v *survey) mustAsk(p *position) bool {
	if !p.history && !v.enough.IsZero() && !p.asked.Before(v.enough) {
		return false
	}
	return v.thorough || p.busy || p.problem != "" || v.hasMoved(p)
}

// causeOf returns why a table has not reached the round's time, or "".
func (v *survey) causeOf(p *position) string {
	switch {
	case v.readable[p.id] == nil:
		return v.blocked[p.id]
	case p.problem != "":
		return p.problem
	case p.pending != nil:
		return causeBacklog
	case p.asked.Equal(v.time), !v.hasMoved(p):
		return ""
	case p.asked.Before(v.enough):
		return causeStopped
	case p.large:
		return causeLargeScan
	}
	return causeSmallScan
}

func wentBack(table string) error {
	return &uselessError{"table " + table + " has gone back to an earlier state, as it does when snapshots of disks are put back"}
}

// checkIdentity returns an error if a table's id contradicts what the run has seen. One history uses no id twice.
func (r *run) checkIdentity(id api.TableID, name string, history bool) error {
	p := r.tables[id]
	switch {
	case r.dropped[id], p != nil && p.name != name, p != nil && p.history && !history:
		return wentBack(name)
	}
	return nil
}

// surveyTables compares the cluster's tables with those of the run.
func (r *run) surveyTables(ctx context.Context, status *api.Status, v *survey) error {
	hints := r.hints(ctx)
	v.marks = ownersOf(status)
	v.readable = map[api.TableID]*position{}
	v.blocked = map[api.TableID]string{}
	for _, t := range status.Tables {
		if err := r.checkIdentity(t.ID, t.Name, t.History != ""); err != nil {
			return err
		}
		if r.tables[t.ID] == nil {
			r.tables[t.ID] = &position{id: t.ID, name: t.Name, lost: true, asOf: r.absentAt(t.Name)}
		}
		p := r.tables[t.ID]
		p.lost = p.lost || (!p.history && t.History != "")
		hint := hints[t.ID]
		v.marks[t.ID] = mark{owner: v.marks[t.ID].owner, frontier: frontierOf(&hint)}
		switch {
		case isClosed(&hint):
		case hint.State == api.TableNoQuorum:
			v.blocked[t.ID] = causeNoQuorum
		case p.lost:
			p.large = hint.Usage != nil && hint.Usage.Bytes > smallBytes
			v.blocked[t.ID] = cmp.Or(p.problem, causeNotCopied)
		default:
			v.readable[t.ID] = p
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.tables)) {
		if _, listed := v.marks[id]; !listed {
			v.dropped = append(v.dropped, id)
			r.tables[id].release()
			delete(r.tables, id)
			r.dropped[id] = true
		}
	}
	return nil
}

// absentAt returns the last time at which a table that is new to the run did not exist, or zero if the run knows none.
func (r *run) absentAt(table string) time.Time {
	if len(r.written.segments) == 0 && r.written.manifest.mayLack(table) {
		return time.Time{}
	}
	return r.listed
}

// isClosed reports whether a restore or an import has not finished, so that the table has no rows for clients yet.
func isClosed(hint *api.Table) bool {
	return hint.State == api.TableClosed || (hint.Activity != nil && hint.Activity.Closed)
}

// frontierOf returns 0 unless the owner has reported the frontier. Only then do the replicas have a lag.
func frontierOf(hint *api.Table) uint64 {
	if hint.Frontier == nil || !slices.ContainsFunc(hint.Replicas, func(r api.Replica) bool { return r.Lag != nil }) {
		return 0
	}
	return *hint.Frontier
}

// hints returns the tables as their owners last reported them, up to hintAge ago. A request for each idle table would
// wake its raft group. Without an answer, all tables are asked.
func (r *run) hints(ctx context.Context) map[api.TableID]api.Table {
	ctx, cancel := context.WithTimeout(ctx, hintsTimeout)
	defer cancel()
	status, err := r.a.o.Client.BestStatus(ctx, api.TableQuery{Limit: math.MaxInt})
	if err != nil || status.ClusterID != r.a.cluster {
		return nil
	}
	hints := map[api.TableID]api.Table{}
	for _, t := range status.Tables {
		hints[t.ID] = t
	}
	return hints
}

// addTables writes the dropped tables and the changes into a segment.
func (r *run) addTables(ctx context.Context, w *segmentWriter, v *survey) error {
	for _, id := range v.dropped {
		w.add(line{Dropped: id})
	}
	if err := r.addScans(w, false); err != nil {
		return err
	}
	if err := r.addChanges(ctx, w, v); err != nil {
		return err
	}
	return r.addScans(w, true)
}

func (r *run) addScans(w *segmentWriter, large bool) error {
	for _, p := range r.tables {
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
func (r *run) neededFormat() int {
	for _, p := range r.tables {
		if p.pending != nil {
			return scanFormat
		}
	}
	return firstFormat
}

// settleTables records how far a round has brought the tables, and which need a copy. It returns those that are behind, the
// oldest first.
func (r *run) settleTables(ctx context.Context, v *survey) (behind []lag) {
	r.wanted = nil
	r.unscanned = false
	var caughtUp []string
	var troubled []backup.Gap
	for _, p := range r.tables {
		if v.readable[p.id] != nil && p.problem == "" && p.asked.Before(v.enough) {
			r.unscanned = true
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
		if p.lost && !p.copying && cause != causeNoQuorum {
			r.wanted = append(r.wanted, p)
		}
		routine := slices.Contains([]string{causeNotCopied, causeBacklog, causeSmallScan, causeLargeScan, causeStopped}, cause)
		if ctx.Err() == nil && cause != p.logged && (!routine || v.time.Sub(p.asOf) > smallLag) {
			p.logged = cause
			troubled = append(troubled, backup.Gap{Table: p.name, Reason: cause})
		}
	}
	for _, text := range backup.DescribeGaps(sortGaps(troubled)) {
		r.a.o.Log.WarnContext(ctx, "tables are behind", "run", r.name, "cause", text)
	}
	if len(caughtUp) > 0 {
		r.a.o.Log.InfoContext(ctx, "tables have caught up", "run", r.name, "tables", len(caughtUp), "first", slices.Min(caughtUp))
	}
	slices.SortFunc(behind, func(a, b lag) int { return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.Table, b.Table)) })
	return behind
}
