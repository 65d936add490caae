package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

const (
	// maxCopies is the number of copies that may run at a time. With two, a small table need not
	// wait for a large one.
	maxCopies        = 2
	longestCopyPause = 5 * time.Minute
)

// copier stores the base of a run. Later it stores a full copy of a table whenever the table's
// changes are not enough to bring the archive up to date. That happens, for example, if the table
// is new or its log was compacted too early.
type copier struct {
	*runScope

	tables   *tableSet
	started  int // copies so far
	running  int
	ended    chan *copyJob // capacity maxCopies
	finished []*copyJob    // finished copies that no segment refers to yet
	pause    time.Duration // the backoff after a failed copy
	nextAt   time.Time     // the earliest start of the next copy
}

// storeBase stores a backup of all tables, except those that are closed for a restore or an import.
func (cp *copier) storeBase(ctx context.Context, runClock clock) (*copyJob, error) {
	base := cp.newCopy(baseStem, nil, runClock)
	for _, hint := range cp.a.hints(ctx) {
		// Leave out closed tables. Otherwise an abandoned restore would make every base incomplete,
		// and old runs are pruned only after a complete base.
		if isClosed(&hint) {
			base.excluded = append(base.excluded, hint.Name)
		}
	}
	cp.finished = []*copyJob{base}
	return base, cp.storeBackup(ctx, base)
}

// announce writes a line for each finished copy into a segment, so that readers find the copy.
func (cp *copier) announce(w *segmentWriter) {
	for _, c := range cp.finished {
		w.add(line{Copy: &c.tableCopy})
	}
	cp.finished = nil
}

// collect takes the result of a copy, if one has ended.
func (cp *copier) collect(ctx context.Context) {
	if len(cp.ended) > 0 {
		cp.endCopy(ctx, <-cp.ended)
	}
}

// release closes the temporary files, once the jobs have ended.
func (cp *copier) release() {
	for range cp.running {
		cp.finished = append(cp.finished, <-cp.ended)
	}
	for _, c := range cp.finished {
		c.release()
	}
}

// copyJob is a base or a copy that is being made.
type copyJob struct {
	tableCopy

	stem string
	// tables lists the tables to copy, or is nil for all. The job's goroutine may read only their
	// names.
	tables   []*tableProgress
	excluded []string
	marks    map[api.TableID]mark // the state of the tables before the copy began
	clock    clock

	contents  backup.Contents
	positions map[string]*tableProgress // for each table, the state from which the run continues
	sent      []string                  // full names of the objects that may have reached the store
	err       error
}

func (cp *copier) newCopy(stem string, tables []*tableProgress, runClock clock) *copyJob {
	return &copyJob{
		stem:      stem,
		tables:    tables,
		marks:     cp.tables.marks,
		clock:     runClock,
		positions: map[string]*tableProgress{},
	}
}

// release closes the temporary files of the copied tables that the run has not taken over.
func (c *copyJob) release() {
	for _, p := range c.positions {
		p.release()
	}
}

// observe is called for each table of a copy. It records what the run needs to find the table's
// later changes: the revision of a history table, or a digest of the rows of any other table.
func (cp *copier) observe(ctx context.Context, c *copyJob, h *backup.TableHeader, rows backup.Rows) backup.Rows {
	id := h.Position.Table
	p := &tableProgress{
		id:   id,
		name: h.Name,
		asOf: c.clock.now(),
		mark: mark{owner: c.marks[id].owner, frontier: h.Position.Index},
	}
	c.positions[h.Name].release() // an earlier attempt may have broken off
	c.positions[h.Name] = p
	switch {
	case h.Unswitched: // the replica has not switched to history yet, so it has no revision to continue from
		p.needsCopy = true
	case h.History != "":
		version := api.Version{Table: id, Index: uint64(h.Revision)}
		p.history = true
		p.hadChanges = true
		p.after = version.String()
		p.anchor, _ = cp.a.readAnchor(ctx, h.Name, anchor{version: version}) // after an error, checkAnchor tries again
	default:
		p.digest = &digest{index: h.Position.Index}
		return p.digest.recording(rows)
	}
	return rows
}

// storeBackup stores a backup in parts. It logs the tables that cannot be read.
func (cp *copier) storeBackup(ctx context.Context, c *copyJob) error {
	o := &cp.a.o
	out := &partWriter{store: func(number int, content []byte) (string, error) {
		name := partName(c.stem, number, o.Recipients.extension())

		// The name is noted before the upload, because an upload that fails may still have arrived.
		c.sent = append(c.sent, cp.nameOf(name))
		if number == 1 {
			return name, cp.putPatiently(ctx, name, content, firstPatience)
		}
		return name, cp.putPatiently(ctx, name, content, objectTimeout)
	}}
	encrypted, err := o.Recipients.Encrypt(out)
	if err != nil {
		return err
	}

	var names []string
	for _, p := range c.tables {
		names = append(names, p.name)
	}
	contents, err := backup.Create(ctx, o.Client, encrypted, backup.CreateOptions{
		Filter:  func(h backup.TableHeader, rows backup.Rows) backup.Rows { return cp.observe(ctx, c, &h, rows) },
		Tables:  names,
		Exclude: c.excluded,
		Rate:    o.Rate,
		Warn:    func(message string) { o.Log.WarnContext(ctx, "the backup has a problem", "problem", message) },
	})
	if errors.Is(err, backup.ErrPartial) {
		o.Log.WarnContext(ctx, "some tables cannot be read", "missing", strings.Join(backup.DescribeGaps(contents.Missing), "; "))
		err = nil
	}
	if err == nil {
		err = errors.Join(cp.a.checkCluster(contents.ClusterID), encrypted.Close())
	}
	if err == nil {
		err = out.flush()
	}

	c.contents = contents
	c.Parts = out.parts
	for _, t := range contents.Tables {
		p := c.positions[t.Name]
		p.parts = c.Parts
		p.large = t.Bytes > smallBytes
		c.Tables = append(c.Tables, copiedTable{
			Name:     t.Name,
			ID:       p.id,
			Revision: int64(p.anchor.version.Index),
			Time:     p.asOf,
		})
	}
	return err
}

func plainTables(c *backup.Contents) (names []string) {
	for _, t := range c.Tables {
		if t.History == "" {
			names = append(names, t.Name)
		}
	}
	return names
}

// startCopy starts to copy the tables that need a full copy. The job runs in the background, so
// that a large table does not delay the changes of other tables.
func (cp *copier) startCopy(ctx context.Context, runClock clock) {
	if len(cp.tables.wanted) == 0 || cp.running == maxCopies || len(cp.finished) > 0 {
		return
	}

	// Small tables go first and by themselves, so that they do not wait for a large one.
	wanted := cp.tables.takeWanted()
	tables := slices.DeleteFunc(slices.Clone(wanted), func(p *tableProgress) bool { return p.large })
	if len(tables) == 0 {
		tables = wanted
	}
	for _, p := range tables {
		p.copying = true
	}

	cp.started++
	cp.running++
	c := cp.newCopy(fmt.Sprintf("%s-%06d", copyStem, cp.started), tables, runClock)
	cp.jobs.start(ctx, func(ctx context.Context) {
		c.err = cp.storeBackup(ctx, c)
		if c.err != nil {
			cp.a.leftovers.add(c.sent)
		}
		cp.ended <- c
	})
}

// endCopy handles the result of the copy job c. A successful copy is queued, so that the next
// segment announces it. The objects of a failed copy are deleted.
func (cp *copier) endCopy(ctx context.Context, c *copyJob) {
	cp.running--
	for _, p := range c.tables {
		p.copying = false
	}

	if c.err == nil {
		cp.finished = append(cp.finished, c)
		cp.pause = 0
		cp.nextAt = time.Now().Add(cp.a.o.Every)
		return
	}

	c.release()
	cp.a.deleteLeftovers(ctx)
	if api.CodeOf(c.err) == api.CodeTableNotFound { // a table was dropped, which the next round will notice
		return
	}

	for _, p := range c.tables {
		p.problem = "its rows could not be copied: " + c.err.Error()
	}
	cp.pause = min(max(2*cp.pause, cp.a.o.Every), longestCopyPause)
	cp.nextAt = time.Now().Add(cp.pause)
	cp.a.report(func(h *Health) { h.Failures++ })
	cp.a.o.Log.WarnContext(ctx, "tables were not copied", "error", c.err, "retry_in", cp.pause)
}
