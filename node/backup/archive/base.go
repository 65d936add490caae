package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"
)

// beginRun starts a new run by storing its base and its first segment. replaces names the previous
// run of this process, or is "" for the first.
func (a *Archiver) beginRun(ctx context.Context, replaces string) (*run, error) {
	earlier, err := a.checkLosses(ctx)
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
	base, err := r.copies.storeBase(ctx, r.clock)
	if err == nil {
		a.compareWithLastRun(ctx, base, earlier)
		err = r.storeManifest(ctx, base, earlier, replaces)
	}
	if err == nil {
		err = r.firstRound(ctx)
	}
	if err != nil {
		r.release()
		r.giveUp(ctx, base)
		return nil, fmt.Errorf("%w: %w", errBase, err)
	}
	a.losses.expect(r.name)
	a.report(func(h *Health) { h.Base = status.Time })
	return r, nil
}

func (r *run) storeManifest(ctx context.Context, base *copyJob, earlier *Archive, replaces string) error {
	m := manifest{
		Format:    firstFormat,
		Cluster:   base.contents.Cluster,
		ClusterID: r.a.cluster,
		Run:       r.name,
		Parts:     base.Parts,
		Tables:    len(base.Tables),
		Plain:     plainTables(&base.contents),
		Scans:     true,
		Follows:   earlier.lastSegmentNumbers(),
		Keys:      r.a.o.Recipients.names(),
		Runs:      earlier.inventory(),
		Keep:      int64(r.a.o.Keep / time.Second),
	}
	if replaces != "" {
		m.Follows[replaces] = wholeRun
	}
	for _, gap := range base.contents.Missing {
		m.Missing = append(m.Missing, gap.Table)
	}
	content, err := json.Marshal(m)
	if err != nil {
		return err
	}
	base.sent = append(base.sent, r.nameOf(manifestName))
	if err = r.putPatiently(ctx, manifestName, content, objectTimeout); err != nil {
		return err
	}
	took := time.Since(r.began).Round(time.Millisecond)
	r.a.o.Log.InfoContext(ctx, "base stored", "run", r.name, "tables", m.Tables, "bytes", base.contents.Size, "took", took)
	r.chain.beginAfter(content)
	r.reporter.recordManifest(&m, content)
	return nil
}

// giveUp deletes the base of a run that has failed before its first segment. In a bucket that is
// nearly full, the base would take up the room that the current run needs for its segments.
func (r *run) giveUp(ctx context.Context, base *copyJob) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	first := r.chain.last
	if first.number > 1 || (first.number == 1 && !r.isGone(ctx, first.String())) {
		return // a segment may have arrived, and then the run can be restored
	}
	r.a.leftovers.add(base.sent)
	r.a.deleteLeftovers(ctx)
}

// leftovers lists the objects of failed bases and copies until they are deleted. It is safe for
// concurrent use.
type leftovers struct {
	mu    sync.Mutex
	names []string
}

func (l *leftovers) add(names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.names = append(l.names, names...)
}

func (l *leftovers) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	names := l.names
	l.names = nil
	return names
}

// deleteLeftovers deletes the objects of failed bases and copies. If that fails, it keeps the
// remaining names for its next call.
func (a *Archiver) deleteLeftovers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	names := a.leftovers.take()
	for i, name := range names {
		if err := a.o.Store.Delete(ctx, name); err != nil {
			a.o.Log.WarnContext(ctx, "the parts of a failed backup were not deleted", "error", err)
			a.leftovers.add(names[i:])
			return
		}
	}
}
