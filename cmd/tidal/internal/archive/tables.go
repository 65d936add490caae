package archive

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

const (
	// pageReaders is the number of tables that are read at a time.
	pageReaders = 8
	// pageTimeout bounds the time for which one table holds up a segment.
	pageTimeout  = 3 * time.Second
	hintsTimeout = 2 * time.Second
)

// position is the progress of a run in one table.
type position struct {
	name    string
	history bool   // false: only its copy is in the run
	after   string // the place in its log up to which the run has the changes
	lost    bool   // the log does not go back to that place, so the table needs another copy
	busy    bool   // it had changes in the last round
}

// addTables writes the new copy, the dropped tables and the changes into a segment. It returns the tables that have not
// reached the segment's time, and records those that need a copy.
func (r *run) addTables(ctx context.Context, w *segmentWriter, status *api.Status, thorough bool) (behind []backup.Gap) {
	r.announceCopy(w)
	listed, hints := map[api.TableID]bool{}, r.hints(ctx)
	moved := map[api.TableID]*position{}
	r.wanted = nil
	for _, t := range status.Tables {
		listed[t.ID] = true
		p, hint := r.tables[t.ID], hints[t.ID]
		switch {
		case hint.State == api.TableClosed, hint.Activity != nil && hint.Activity.Closed: // it has no rows for clients yet
		case p == nil, p.lost, !p.history && t.History != "":
			r.wanted = append(r.wanted, t.Name)
			behind = append(behind, backup.Gap{Table: t.Name, Reason: "its rows were not copied yet"})
		case !p.history:
		case hint.State == api.TableNoQuorum:
			behind = append(behind, backup.Gap{Table: t.Name, Reason: "it had no quorum"})
		case thorough, p.busy, hint.Activity == nil, p.after != (api.Version{Table: t.ID, Index: uint64(hint.Activity.Revision)}).String():
			moved[t.ID] = p
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.tables)) {
		if !listed[id] {
			w.add(line{Dropped: id})
			delete(r.tables, id)
		}
	}
	behind = append(behind, r.addChanges(ctx, w, moved)...)
	slices.SortFunc(behind, func(a, b backup.Gap) int { return strings.Compare(a.Table, b.Table) })
	return behind
}

func (r *run) announceCopy(w *segmentWriter) {
	if r.copied == nil {
		return
	}
	w.add(line{Copy: r.copied})
	for _, t := range r.copied.Tables {
		r.tables[t.ID] = &position{name: t.Name, history: t.Revision != 0, after: api.Version{Table: t.ID, Index: uint64(t.Revision)}.String(), busy: true}
		r.end.Highest = max(r.end.Highest, t.Revision)
	}
	r.copied = nil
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

// addChanges reads the logs of tables, and returns those that it has not read to their ends.
func (r *run) addChanges(ctx context.Context, w *segmentWriter, tables map[api.TableID]*position) (behind []backup.Gap) {
	var readers errgroup.Group
	readers.SetLimit(pageReaders)
	out := &changeWriter{w: w, end: &r.end}
	for id, p := range tables { // in a random order, so that a full segment starves no table
		readers.Go(func() error {
			if reason := r.readLog(ctx, out, id, p); reason != "" {
				out.mu.Lock()
				defer out.mu.Unlock()
				behind = append(behind, backup.Gap{Table: p.name, Reason: reason})
				if p.lost {
					r.wanted = append(r.wanted, p.name)
				}
			}
			return nil
		})
	}
	_ = readers.Wait() // the functions return no errors
	return behind
}

// readLog copies a table's changes up to its present version. It returns the reason if it stops earlier.
func (r *run) readLog(ctx context.Context, out *changeWriter, id api.TableID, p *position) (reason string) {
	p.busy = false
	for goal := uint64(math.MaxUint64); !out.full(); {
		limited, cancel := context.WithTimeout(ctx, pageTimeout)
		page, err := r.a.o.Client.Log(limited, p.name, client.LogOptions{After: p.after})
		cancel()
		if err != nil {
			return r.explain(ctx, p, err)
		}
		goal = min(goal, page.Version.Index)
		p.after = page.Next
		if page.Next == "" {
			p.after = page.Version.String()
		}
		through, whole := api.ParsePosition(p.after)
		if !whole { // the page ends within its last revision
			through.Index = page.Revisions[len(page.Revisions)-1].Version.Index - 1
		}
		if len(page.Revisions) > 0 {
			out.add(id, page.Revisions, int64(through.Index))
			p.busy = true
		}
		if through.Index >= goal {
			return ""
		}
	}
	return "the archiver had a backlog"
}

// explain returns the reason why a table's log cannot be read.
func (r *run) explain(ctx context.Context, p *position, err error) string {
	p.busy = true
	if api.CodeOf(err) == "" {
		return "its changes could not be read: no node answered"
	}
	if api.CodeOf(err) != api.CodeCompacted {
		return "its changes could not be read: " + api.AsError(err).Message
	}
	p.lost = true
	r.a.report(func(h *Health) { h.Gaps++ })
	r.a.o.Log.WarnContext(ctx, "changes were compacted before they were stored, so the table is copied again", "table", p.name, "after", p.after,
		"hint", "`tidal tables history "+p.name+" --keep 24h` keeps them for the archive")
	return "its changes were compacted before they were stored"
}

// changeWriter lets several goroutines write pages of changes into a segment.
type changeWriter struct {
	mu  sync.Mutex
	w   *segmentWriter
	end *trailer
}

func (c *changeWriter) full() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.w.full()
}

// add writes a page, after which the table's revisions are complete through one.
func (c *changeWriter) add(table api.TableID, revisions []api.LogRevision, through int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.w.add(line{Table: table})
	for _, r := range revisions {
		number := int64(r.Version.Index)
		c.w.add(line{Revision: &revision{Number: number, Time: r.Time, Client: r.Client}})
		for _, change := range r.Changes {
			row := api.Change{Key: change.Key, Value: change.Value, Delete: change.Deleted}
			if !change.Deleted {
				row.Head = &api.RowHead{Created: int64(change.Created.Index), Modified: number, Writes: change.Writes, Lease: change.Lease}
			}
			if change.Lease != 0 {
				c.w.add(line{Lease: &api.LeaseTerm{ID: change.Lease, TTL: max(change.TTL, 1)}})
			}
			c.w.add(line{Row: &row})
		}
		c.end.Highest = max(c.end.Highest, number)
	}
	c.w.add(line{Through: through})
}
