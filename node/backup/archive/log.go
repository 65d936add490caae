package archive

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
)

const (
	// pageReaders is the number of tables that are read at a time.
	pageReaders = 8
	// pageTimeout is the time for which a request for a page of a table's log may go without
	// progress, while the segment waits for it. The limit for a table doubles after each timeout,
	// up to 16 times pageTimeout.
	pageTimeout = 3 * time.Second
)

var errUnproven = errors.New("its owner changed and its history was compacted, so it is copied again")

// anchor is a fingerprint of a history table's last archived revision. If the table is rolled back
// and written again, the revision with that number has another timestamp or first key, which
// reveals the rollback.
type anchor struct {
	version   api.Version
	known     bool // the fields below have been read from the table's log
	compacted bool
	stamp     int64
	firstKey  string
}

func anchorOf(r *api.LogRevision) anchor {
	return anchor{version: r.Version, known: true, stamp: r.Time.UnixMilli(), firstKey: r.Changes[0].Key}
}

func (a *Archiver) readPage(ctx context.Context, table string, o client.LogOptions, limit time.Duration) (api.LogPage, error) {
	ctx, cancel := progress.WithTimeout(ctx, limit)
	defer cancel()
	return a.o.Client.Log(ctx, table, o)
}

// readAnchor reads the revision old.version from the table's log, and returns the fingerprint that
// this revision has now. After an error it returns old.
func (a *Archiver) readAnchor(ctx context.Context, table string, old anchor) (anchor, error) {
	found := anchor{version: old.version, known: true}
	if old.version.Index <= 1 { // a table starts at revision 1, so the log has no write for it
		return found, nil
	}
	before := api.Version{Table: old.version.Table, Index: old.version.Index - 1}
	page, err := a.readPage(ctx, table, client.LogOptions{After: before.String(), Key: old.firstKey, KeysOnly: true}, pageTimeout)
	switch {
	case api.CodeOf(err) == api.CodeCompacted:
		found.compacted = true
	case err != nil:
		return old, err
	case len(page.Revisions) > 0 && page.Revisions[0].Version == old.version:
		found = anchorOf(&page.Revisions[0])
	}
	return found, nil
}

// checkAnchor returns an error unless a table still has the history that the run has stored.
func (ts *tableSet) checkAnchor(ctx context.Context, p *tableProgress, m mark) error {
	found, err := ts.a.readAnchor(ctx, p.name, p.anchor)
	switch {
	case err != nil:
		return err
	case found == p.anchor:
		return nil
	case p.anchor.known && !found.compacted:
		return wentBack(p.name)
	case !m.hasOwnerOf(p.mark):
		return errUnproven
	}
	p.anchor = found
	return nil
}

// addChanges reads the log of each history table that may have changed, and writes the new changes
// into the segment w. If a log is not read to its end, tableProgress.problem says why.
func (ts *tableSet) addChanges(ctx context.Context, w *segmentWriter, v *survey) error {
	var readers errgroup.Group
	readers.SetLimit(pageReaders)
	out := &changeWriter{w: w, highest: &ts.highest, clock: v.clock}
	for _, p := range v.readable { // map order is random, so full segments do not always leave out the same table
		if p.history && v.mustAsk(p) {
			readers.Go(func() error { return ts.recordReadError(ctx, p, ts.readLog(ctx, out, p, v)) })
		}
	}
	err := readers.Wait()
	v.clockFault = cmp.Or(v.clockFault, out.clockFault)
	return err
}

// readLog copies a table's changes up to its present version, or until the segment is full.
func (ts *tableSet) readLog(ctx context.Context, out *changeWriter, p *tableProgress, v *survey) error {
	if !p.hadChanges && p.problem == "" {
		p.timeouts = 0
	}
	p.hadChanges = false
	p.problem = ""

	for goal := uint64(math.MaxUint64); !out.full(); {
		page, err := ts.a.readPage(ctx, p.name, client.LogOptions{After: p.after}, pageTimeout<<min(p.timeouts, 4))
		if err != nil {
			return err
		}

		// Check the anchor after the read. A check before it would miss a rollback between the two
		// requests.
		if err = ts.checkAnchor(ctx, p, v.marks[p.id]); err != nil {
			return err
		}

		// The goal is the table's version at the first page, so that the read of a busy table ends.
		goal = min(goal, page.Version.Index)
		p.after = cmp.Or(page.Next, page.Version.String())
		through, whole := api.ParsePosition(p.after)
		if len(page.Revisions) > 0 {
			last := &page.Revisions[len(page.Revisions)-1]
			if !whole { // the page ends within its last revision
				through.Index = last.Version.Index - 1
			}
			if last.Version != p.anchor.version {
				p.anchor = anchorOf(last)
			}
			out.add(p, page.Revisions, int64(through.Index))
			p.hadChanges = true
		}

		if through.Index >= goal {
			p.mark = v.marks[p.id]
			p.lastReadAt = v.time
			return nil
		}
	}
	p.problem = storedBacklog
	return nil
}

// recordReadError records why a table's log cannot be read. It returns the error only if the run
// cannot go on.
func (ts *tableSet) recordReadError(ctx context.Context, p *tableProgress, err error) error {
	switch code := api.CodeOf(err); {
	case err == nil:
		return nil
	case isBrokenRun(err):
		return err
	case code == api.CodeFutureRevision:
		return wentBack(p.name)
	case errors.Is(err, errUnproven):
		p.needsCopy = true
		p.problem = err.Error()
	case code == api.CodeCompacted:
		p.needsCopy = true
		p.problem = "its changes were compacted before they were stored"
		ts.a.report(func(h *Health) { h.Gaps++ })
		ts.a.o.Log.WarnContext(ctx, "changes were compacted before they were stored, so the table is copied again", "table", p.name, "after", p.after,
			"hint", "`tidal tables history "+p.name+" --keep 24h` keeps them for the archive")
	case code == "":
		p.problem = causeUnread + "no node delivered them in time"
		p.timeouts++
	default:
		p.problem = causeUnread + api.AsError(err).Message
	}
	return nil
}

// changeWriter lets several goroutines write pages of changes into a segment.
type changeWriter struct {
	mu      sync.Mutex
	w       *segmentWriter
	highest *int64 // the highest revision of any table so far

	clock      clock
	clockFault string
}

func (c *changeWriter) full() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.w.full()
}

// add writes one page of a table's log into the segment. through is the last revision that is
// complete after this page.
func (c *changeWriter) add(p *tableProgress, revisions []api.LogRevision, through int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.w.add(line{Table: p.id})
	for _, r := range revisions {
		number := int64(r.Version.Index)
		c.w.add(line{Revision: c.revisionLine(p, &r)})
		for _, change := range r.Changes {
			row := api.Change{Key: change.Key, Value: change.Value, Delete: change.Deleted}
			if !change.Deleted {
				row.Head = &api.RowHead{
					Created:  int64(change.Created.Index),
					Modified: number,
					Writes:   change.Writes,
					Lease:    change.Lease,
				}
			}
			if change.Lease != 0 {
				c.w.add(line{Lease: &api.LeaseTerm{ID: change.Lease, TTL: max(change.TTL, 1)}})
			}
			c.w.add(line{Row: &row})
		}
		*c.highest = max(*c.highest, number)
	}
	c.w.add(line{Through: through})
}

// revisionLine returns the line that begins a revision. If the revision's timestamp is implausible,
// it uses the current time instead, and marks that as inexact.
func (c *changeWriter) revisionLine(p *tableProgress, r *api.LogRevision) *revision {
	dated := &revision{Number: int64(r.Version.Index), Time: r.Time, Client: r.Client}
	now := c.clock.now()
	tooNew := r.Time.Sub(now) > hintAge
	// A write is stamped before it is committed, so a correct timestamp can be up to api.Patience
	// older than the commit.
	tooOld := p.asOf.Sub(r.Time) > hintAge+api.Patience
	if tooNew || tooOld {
		dated.Time = now
		dated.Inexact = true
	}
	if isFuture(r.Time, now) || isFuture(p.asOf, r.Time) {
		c.clockFault = "the node that owns table " + p.name + " has dated a write by a wrong clock"
	}
	return dated
}
