package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// beginRun stores a base and the first segment after it. replaces names the run of this process that it ends, or is "".
func (a *Archiver) beginRun(ctx context.Context, replaces string) (*run, error) {
	earlier, err := openCluster(ctx, a.o.Store, a.cluster.String(), OpenOptions{Now: a.o.Now(), Newest: true})
	if err != nil {
		return nil, err
	}
	if err = a.checkGrants(ctx); err != nil {
		return nil, err
	}
	status, err := a.listTables(ctx)
	if err != nil {
		return nil, err
	}
	r := newRun(a, &status, earlier)
	a.o.Log.InfoContext(ctx, "base begun", "run", r.name, "tables", len(status.Tables))
	follows := earlier.lengths()
	if replaces != "" {
		follows[replaces] = wholeRun
	}
	err = r.storeBase(ctx, follows)
	if err == nil {
		err = r.firstRound(ctx)
	}
	if err != nil {
		r.release()
		return nil, fmt.Errorf("%w: %w", errBase, err)
	}
	a.report(func(h *Health) { h.Base = status.Time })
	return r, nil
}

func (r *run) storeBase(ctx context.Context, follows map[string]int) error {
	base := r.newCopy(baseStem, nil)
	for _, hint := range r.hints(ctx) {
		if isClosed(&hint) { // or an abandoned restore would make every base partial, and so stop the pruning
			base.excluded = append(base.excluded, hint.Name)
		}
	}
	r.copied = []*copyJob{base}
	if err := r.storeBackup(ctx, base); err != nil {
		return err
	}
	m := manifest{
		Format: firstFormat, Cluster: base.contents.Cluster, ClusterID: r.a.cluster, Run: r.name, Parts: base.Parts, Tables: len(base.Tables),
		Plain: plainTables(&base.contents), Scans: true, Follows: follows, Keys: r.a.o.Recipients.names(),
	}
	for _, gap := range base.contents.Missing {
		m.Missing = append(m.Missing, gap.Table)
	}
	content, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err = r.putPatiently(ctx, manifestName, content, objectTimeout); err != nil {
		return err
	}
	r.a.o.Log.InfoContext(ctx, "base stored", "run", r.name, "tables", m.Tables, "bytes", base.contents.Size, "took", time.Since(r.began).Round(time.Millisecond))
	r.previous = checksum(content)
	r.written.manifest = m
	r.written.manifestSum = r.previous
	r.written.sizes[manifestName] = int64(len(content))
	return nil
}

// copyJob is a base or a copy that is being made.
type copyJob struct {
	tableCopy

	stem     string
	tables   []*position // nil: all; its job reads only their names
	excluded []string
	marks    map[api.TableID]mark // before the copy
	clock    clock

	contents  backup.Contents
	positions map[string]*position // at which the run takes the tables up
	err       error
}

func (r *run) newCopy(stem string, tables []*position) *copyJob {
	return &copyJob{stem: stem, tables: tables, marks: r.marks, clock: r.clock, positions: map[string]*position{}}
}

// release closes the files of the tables that no run has taken up.
func (c *copyJob) release() {
	for _, p := range c.positions {
		p.release()
	}
}

// observe records what the run needs in order to follow a table from its copy on.
func (r *run) observe(ctx context.Context, c *copyJob, h *backup.TableHeader, rows backup.Rows) backup.Rows {
	id := h.Position.Table
	p := &position{id: id, name: h.Name, asOf: c.clock.now(), mark: mark{owner: c.marks[id].owner, frontier: h.Position.Index}}
	c.positions[h.Name].release() // of an attempt that broke off
	c.positions[h.Name] = p
	switch {
	case h.Unswitched: // its log cannot be followed from there
		p.lost = true
	case h.History != "":
		version := api.Version{Table: id, Index: uint64(h.Revision)}
		p.history = true
		p.busy = true
		p.after = version.String()
		p.anchor, _ = r.a.readAnchor(ctx, h.Name, anchor{version: version}) // checkAnchor asks again
	default:
		p.digest = &digest{index: h.Position.Index}
		return p.digest.recording(rows)
	}
	return rows
}

// storeBackup stores a backup in parts. It logs the tables that cannot be read.
func (r *run) storeBackup(ctx context.Context, c *copyJob) error {
	o := &r.a.o
	out := &partWriter{store: func(number int, content []byte) (string, error) {
		name := partName(c.stem, number, o.Recipients.extension())
		if number == 1 {
			return name, r.putPatiently(ctx, name, content, firstPatience)
		}
		return name, r.putPatiently(ctx, name, content, objectTimeout)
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
		Filter: func(h backup.TableHeader, rows backup.Rows) backup.Rows { return r.observe(ctx, c, &h, rows) },
		Tables: names, Exclude: c.excluded, Rate: o.Rate, Warn: func(message string) { o.Log.WarnContext(ctx, "the backup has a problem", "problem", message) },
	})
	if errors.Is(err, backup.ErrPartial) {
		o.Log.WarnContext(ctx, "some tables cannot be read", "missing", strings.Join(backup.DescribeGaps(contents.Missing), "; "))
		err = nil
	}
	if err == nil {
		err = errors.Join(r.a.checkCluster(contents.ClusterID), encrypted.Close())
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
		c.Tables = append(c.Tables, copiedTable{Name: t.Name, ID: p.id, Revision: int64(p.anchor.version.Index), Time: p.asOf})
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

// startCopy copies the tables that need it in the background, so that a large one delays no other table's changes.
func (r *run) startCopy(ctx context.Context) {
	if len(r.wanted) == 0 || r.copying == maxCopies || len(r.copied) > 0 || r.pending != nil {
		return
	}
	tables := slices.DeleteFunc(slices.Clone(r.wanted), func(p *position) bool { return p.large })
	if len(tables) == 0 {
		tables = r.wanted
	}
	for _, p := range tables {
		p.copying = true
	}
	r.wanted = nil
	r.copies++
	r.copying++
	c := r.newCopy(fmt.Sprintf("%s-%06d", copyStem, r.copies), tables)
	r.jobs.start(ctx, func(ctx context.Context) {
		c.err = r.storeBackup(ctx, c)
		r.copyEnded <- c
	})
}

// endCopy takes the result of a copy, which the next segment announces.
func (r *run) endCopy(ctx context.Context, c *copyJob) {
	r.copying--
	for _, p := range c.tables {
		p.copying = false
	}
	if c.err == nil {
		r.copied = append(r.copied, c)
		r.copyPause = 0
		r.copyAt = time.Now().Add(r.a.o.Every)
		return
	}
	c.release()
	if api.CodeOf(c.err) == api.CodeTableNotFound { // the next round knows that one of them was dropped
		return
	}
	for _, p := range c.tables {
		p.problem = "its rows could not be copied: " + c.err.Error()
	}
	r.copyPause = min(max(2*r.copyPause, r.a.o.Every), longestCopyPause)
	r.copyAt = time.Now().Add(r.copyPause)
	r.a.report(func(h *Health) { h.Failures++ })
	r.a.o.Log.WarnContext(ctx, "tables were not copied", "error", c.err, "retry_in", r.copyPause)
}

// takeUpCopy follows the tables of a finished copy from there on.
func (r *run) takeUpCopy(c *copyJob) error {
	c.Tables = slices.DeleteFunc(c.Tables, func(t copiedTable) bool {
		p := r.tables[t.ID]
		return r.dropped[t.ID] || (p != nil && !p.lost) // a table that was created again may be in two copies
	})
	for _, t := range c.Tables {
		if err := r.checkIdentity(t.ID, t.Name, t.Revision != 0); err != nil {
			return err
		}
		r.tables[t.ID].release()
		r.tables[t.ID] = c.positions[t.Name]
		delete(c.positions, t.Name)
		r.end.Highest = max(r.end.Highest, t.Revision)
	}
	for _, p := range c.Parts {
		r.written.sizes[p.Name] = p.Size
	}
	c.release()
	return nil
}
