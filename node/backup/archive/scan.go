package archive

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// These constants limit the load of scans, which find the changes of tables without history.
const (
	// smallBytes is the size up to which a table counts as small. The manual promises 10 MiB, and
	// the rest is a margin.
	smallBytes = 12 << 20
	// smallPause is the time between two scans of a small table, per MiB of the table's size.
	smallPause = 2 * time.Second
	// smallLag is the most by which the archive may lag behind a small table, as the manual promises.
	smallLag = time.Minute
	// largeRest is the pause after the scan of a large table, as a multiple of the time that the
	// scan took.
	largeRest = 3
	// scanWait is the time for which a round waits for the scans of the small tables before it
	// writes its segment.
	scanWait = 2 * time.Second
)

// scan is one comparison of a table with its digest.
type scan struct {
	table   *tableProgress // only the run's goroutine uses it
	name    string
	id      api.TableID
	earlier *digest
	mark    mark      // the state of the table before the scan
	ordered time.Time // the time of the round that began it
	// sameOwner means that the table's owner has neither changed nor restarted since the last scan.
	// Only then does an unchanged log position prove that the rows are unchanged: a disk that was
	// restored from a snapshot can reach the same position with other rows.
	sameOwner bool

	problem  string // why it has no result
	tooLarge bool
	time     time.Time
	digest   *digest // nil if the table has not changed
	changes  *rowList
	unstored *rowCursor // points to the first change that is not in a segment yet
}

// discard releases the result of the scan. It does nothing if s is nil.
func (s *scan) discard() {
	if s == nil {
		return
	}
	s.digest.close()
	s.changes.close()
	s.digest = nil
	s.changes = nil
}

// read compares the table's rows with the earlier digest. It first discards the result of any
// earlier attempt.
func (s *scan) read(h *backup.TableHeader, rows backup.Rows, maxBytes int64) error {
	s.discard()
	// The table was replaced, or has switched to history. The next round sees that in its list of
	// tables.
	if h.Position.Table != s.id || h.History != "" {
		s.problem = storedNotCopied
		return nil
	}
	if s.sameOwner && h.Position.Index == s.earlier.index {
		return nil
	}
	s.digest = &digest{index: h.Position.Index}
	s.changes = &rowList{}
	err := s.digest.compare(s.earlier, rows, s.changes, maxBytes)
	s.tooLarge = errors.Is(err, errTooLarge)
	if s.tooLarge {
		return nil
	}
	return err
}

// scanTables carries out the given scans, and stores each result in its scan. It reads the tables
// through backup.Create, which chooses the replicas, but discards the backup and keeps only the
// changes.
func (a *Archiver) scanTables(ctx context.Context, scans []*scan, c clock, maxBytes int64) {
	byName := map[string]*scan{}
	o := backup.CreateOptions{Rate: a.o.Rate}
	for _, s := range scans {
		byName[s.name] = s
		o.Tables = append(o.Tables, s.name)
	}

	o.Filter = func(h backup.TableHeader, rows backup.Rows) backup.Rows {
		return func(yield func(api.Change, error) bool) {
			s := byName[h.Name]
			s.time = c.now()
			if err := s.read(&h, rows, maxBytes); err != nil {
				yield(api.Change{}, err)
			}
		}
	}

	contents, err := backup.Create(ctx, a.o.Client, io.Discard, o)
	if err == nil || errors.Is(err, backup.ErrPartial) {
		err = a.checkCluster(contents.ClusterID)
	}
	for _, gap := range contents.Missing {
		if s := byName[gap.Table]; s != nil {
			s.problem = causeUnread + gap.Reason
		}
	}
	if err != nil {
		for _, s := range scans {
			s.problem = causeUnread + err.Error()
		}
	}
}

// lane runs one series of scans at a time. Small tables have a lane of their own, so that no large
// table delays them.
type lane struct {
	scans []*scan
	done  chan struct{} // nil while it is idle
	// restUntil is the end of the pause that follows the last series of scans. It may be read only
	// once that series is done.
	restUntil time.Time
}

// scanner runs the scans of a run, and leaves each result with its table for the next segment.
type scanner struct {
	*runScope

	tables *tableSet
	small  lane
	large  lane
}

func (sc *scanner) isWorking() bool {
	return sc.small.done != nil || sc.large.done != nil
}

// release closes the temporary files, once the jobs have ended.
func (sc *scanner) release() {
	for _, s := range slices.Concat(sc.small.scans, sc.large.scans) {
		s.discard()
	}
}

func (l *lane) isDone() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

func (sc *scanner) startLane(ctx context.Context, l *lane, tables []*tableProgress, v *survey, maxBytes int64) {
	for _, p := range tables {
		p.scanned = time.Now()
		m := v.marks[p.id]
		l.scans = append(l.scans, &scan{
			table:     p,
			name:      p.name,
			id:        p.id,
			earlier:   p.digest,
			mark:      m,
			ordered:   v.time,
			sameOwner: m.hasOwnerOf(p.mark),
		})
	}
	l.done = make(chan struct{})
	c := v.clock
	sc.jobs.start(ctx, func(ctx context.Context) {
		defer close(l.done)
		began := time.Now()
		sc.a.scanTables(ctx, l.scans, c, maxBytes)
		l.restUntil = time.Now().Add(largeRest * time.Since(began))
	})
}

// scanChanged starts the scans that are due, and attaches the results of finished scans to their
// tables.
func (sc *scanner) scanChanged(ctx context.Context, v *survey) error {
	if err := sc.collectScans(); err != nil {
		return err
	}

	var small, large []*tableProgress
	for _, p := range v.readable {
		switch {
		case p.digest == nil, p.pending != nil, !v.mustAsk(p):
		case p.large:
			large = append(large, p)
		case v.thorough || time.Since(p.scanned) >= smallPause*time.Duration(p.digest.bytes>>20):
			small = append(small, p)
		}
	}

	// Large tables are scanned one at a time in a lane of their own, so that they delay no small one.
	largeMayStart := sc.large.done == nil && (v.thorough || !time.Now().Before(sc.large.restUntil))
	if len(large) > 0 && largeMayStart {
		next := slices.MinFunc(large, func(a, b *tableProgress) int { return a.scanned.Compare(b.scanned) })
		sc.startLane(ctx, &sc.large, []*tableProgress{next}, v, math.MaxInt64)
	}

	// The round waits briefly for the small tables, so that their changes can be in this segment.
	if len(small) > 0 && sc.small.done == nil {
		sc.startLane(ctx, &sc.small, small, v, smallBytes)
		select {
		case <-sc.small.done:
		case <-time.After(scanWait):
		case <-ctx.Done():
		}
	}
	return sc.collectScans()
}

func (sc *scanner) collectScans() (err error) {
	for _, l := range []*lane{&sc.small, &sc.large} {
		if !l.isDone() {
			continue
		}
		for _, s := range l.scans {
			if failed := sc.takeScan(s); failed != nil {
				err = failed
			}
		}
		l.scans = nil
		l.done = nil
	}
	return err
}

func (sc *scanner) takeScan(s *scan) error {
	p := s.table
	p.problem = s.problem
	p.large = p.large || s.tooLarge
	if s.problem != "" || s.tooLarge || sc.tables.byID[s.id] != p {
		s.discard()
		return nil
	}
	p.mark = s.mark
	p.lastReadAt = s.ordered
	p.hadChanges = s.digest != nil
	if s.digest == nil {
		return nil
	}
	if s.digest.index < p.digest.index {
		s.discard()
		return wentBack(p.name)
	}
	p.digest.close()
	p.digest = s.digest
	p.large = p.digest.bytes > smallBytes
	p.scans++
	p.pending = s
	s.unstored = s.changes.first()
	return nil
}

// addScan writes the changes from the pending scan of table p into the segment w, as many as fit.
// In the archive, a scan counts as one revision of its table.
func addScan(w *segmentWriter, p *tableProgress) error {
	s := p.pending
	w.add(line{Table: p.id})
	w.add(line{Revision: &revision{Number: p.scans, Time: s.time, Inexact: true}})
	for ; s.unstored.valid && !w.full(); s.unstored.advance() {
		w.add(line{Row: &s.unstored.row})
	}
	if s.unstored.err != nil {
		return &brokenRunError{cause: "the changes of table " + p.name + " were lost in a temporary file: " + s.unstored.err.Error()}
	}
	if s.unstored.valid {
		return nil
	}
	w.add(line{Through: p.scans})
	p.asOf = later(p.asOf, s.time)
	p.pending = nil
	s.changes.close()
	return nil
}
