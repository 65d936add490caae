package etcdmove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/inflight"
	"tidal/node/kit/plural"
	"tidal/node/kit/sleep"
)

const (
	followEvery = 200 * time.Millisecond
	reportEvery = 10 * time.Second
	// quietTime is the least time without a write to etcd after which the table opens.
	quietTime = time.Second

	// importMark is the id in the restore mark of a table that an import has just created.
	importMark = "etcd-import"
	// closedTablesLevel is the feature level from which a table can be created closed.
	closedTablesLevel = 5
)

// Survey checks etcd's keys and leases against the limits of a table.
func (m *Move) Survey(ctx context.Context) (Summary, error) {
	_, s, err := m.survey(ctx)
	return s, err
}

// Import copies etcd into the table, and opens the table once etcd's writers have stopped. An empty history keeps the
// table's setting. A repeated import continues the copy.
func (m *Move) Import(ctx context.Context, history api.History) (Summary, error) {
	keys, s, err := m.survey(ctx)
	if err != nil {
		return Summary{}, err
	}
	state, err := m.closeTable(ctx, keys, s.Revision, history)
	if err != nil {
		return Summary{}, fmt.Errorf("table %s: %w", m.table, err)
	}
	if !state.Closed {
		m.Notef("table %s is open, and has these keys already", m.table)
		return Summary{Table: m.table, Rows: len(state.rows), Leases: len(state.leases), Revision: state.Revision}, nil
	}
	im := &importer{Move: m, to: loader{tableState: state, tidal: m.tidal, window: inflight.NewWindow()}}
	if len(state.rows) == 0 && state.Revision > 1 {
		im.own = state.Revision
	}
	if s, err = im.run(ctx); err != nil {
		m.Notef("the import is unfinished, and etcd is unchanged; the same command continues it")
		return Summary{}, err
	}
	m.Notef("table %s equals etcd, and is open to clients", m.table)
	return s, nil
}

// closeTable creates and closes the table, and returns its state. It leaves a table open that has exactly etcd's keys.
func (m *Move) closeTable(ctx context.Context, keys keyspace, revision int64, history api.History) (*tableState, error) {
	before, err := m.readTable(ctx, nil)
	if err == nil && !before.Closed && len(before.rows) == 0 {
		access, _ := m.tidal.Access(ctx) // after a failure the warning also names the importer
		m.WarnOfRefusals(ctx, m.tidal, func(c api.ClientTraffic) bool { return c.Table == m.table && c.Client != access.Caller })
	}
	if api.CodeOf(err) == api.CodeTableNotFound {
		err = m.createTable(ctx, cmp.Or(history, api.HistoryDefault))
	}
	if err != nil {
		return nil, err
	}
	table, err := m.tidal.Table(ctx, m.table)
	if err != nil {
		return nil, err
	}
	const otherTable = "name a new table with --table, or drop this one"
	if table.Restore.Closed && table.Restore.ID != importMark {
		return nil, refusef(otherTable, "it has an unfinished restore")
	}
	err = m.tidal.BeginLoad(ctx, m.table)
	if err == nil && table.Restore.ID != "" { // from here on, the load keeps the table closed
		err = m.tidal.SetRestoreMark(ctx, m.table, api.RestoreMark{})
	}
	occupied := api.CodeOf(err) == api.CodePreconditionFailed
	if err != nil && !occupied {
		return nil, err
	}
	state, err := m.readTable(ctx, nil)
	switch {
	case err != nil:
		return nil, err
	case occupied && (len(keys) == 0 || len(state.rows.differences(keys)) > 0):
		return nil, refusef(otherTable, "it is open to clients, and has other rows or leases than etcd")
	case occupied && history == "":
		return state, nil
	case occupied && api.ShortensRetention(state.History, history):
		return nil, refusef("leave --history out; `tidal tables history` shortens a history", "it is open to clients, and has a history of %s", state.History)
	}
	for key, f := range state.rows {
		if f.head.Modified > revision {
			return nil, refusef(otherTable, "it has an unfinished import or restore from elsewhere: row %.100q is newer than etcd", key)
		}
	}
	_, err = m.tidal.SetHistory(ctx, m.table, cmp.Or(history, state.History, api.HistoryDefault))
	return state, err
}

// createTable creates the table closed, so that no etcd client that keeps reconnecting finds it empty.
func (m *Move) createTable(ctx context.Context, history api.History) error {
	level, err := m.tidal.Level(ctx)
	if err != nil {
		return err
	}
	if level.Level < closedTablesLevel {
		return refusef("run `tidal cluster finalize` first (it cannot be undone)",
			"an import needs feature level %d, and the cluster is at level %d", closedTablesLevel, level.Level)
	}

	_, _, err = m.tidal.PutTable(ctx, m.table, api.TableSettings{History: history, Restore: importMark})
	return err
}

// importer copies etcd into a closed table.
type importer struct {
	*Move

	to      loader
	applied int64 // the table has etcd's keys of this revision; 0: of none yet
	own     int64 // the highest revision of the table that is not from etcd
}

func (im *importer) run(ctx context.Context) (Summary, error) {
	if err := im.catchUp(ctx); err != nil {
		return Summary{}, err
	}
	im.Notef("table %s has %s, and follows etcd from revision %d", im.table, plural.Count(len(im.to.rows), "row"), im.applied)
	stopped := make(chan struct{})
	g, both := errgroup.WithContext(ctx)
	g.Go(func() error { return im.follow(both, stopped) })
	var since time.Time
	g.Go(func() error {
		err := im.AwaitWriters(both, "etcd")
		since = time.Now()
		if err == nil {
			close(stopped)
		}
		return err
	})
	if err := g.Wait(); err != nil {
		return Summary{}, err
	}
	s := Summary{Table: im.table}
	err := im.despiteCompactions(func() (failed error) {
		s.Leases, failed = im.finish(ctx)
		return failed
	})
	if err != nil {
		return Summary{}, err
	}
	s.Rows = len(im.to.rows)
	s.Revision = im.openingRevision()
	err = im.tidal.EndLoad(ctx, im.table, s.Revision)
	s.Switch = time.Since(since).Seconds()
	return s, err
}

// openingRevision returns the revision at which the table opens. A watch may start there, and the table has no change
// of it. So it is one above etcd's last, and above the next revision of each watch from the table's own past.
func (im *importer) openingRevision() int64 {
	if im.own < im.applied {
		return im.applied + 1
	}
	im.Notef("table %s, or an earlier one of its name, has reached revision %d: all watches get `compacted`", im.table, im.own)
	return im.own + 2
}

// follow applies etcd's changes until stopped is closed.
func (im *importer) follow(ctx context.Context, stopped <-chan struct{}) error {
	reported := im.applied
	at := time.Now()
	for {
		select {
		case <-stopped:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(followEvery):
		}
		if err := im.catchUp(ctx); err != nil {
			return err
		}
		if im.applied > reported && time.Since(at) >= reportEvery {
			im.Notef("at revision %d, after %s in %s", im.applied, plural.Count(im.applied-reported, "write"), time.Since(at).Round(time.Second))
			reported = im.applied
			at = time.Now()
		}
	}
}

// catchUp brings the table to etcd's current revision. It compares all keys at first, and whenever etcd has compacted
// the changes that the table lacks.
func (im *importer) catchUp(ctx context.Context) error {
	for {
		last, err := im.etcd.revision(ctx)
		switch {
		case err != nil:
		case last < im.applied:
			err = refusef("drop the table, and import again", "etcd went back from revision %d to %d", im.applied, last)
		case im.applied == 0:
			err = im.copyAll(ctx, last)
		default:
			err = im.applyChanges(ctx, last, nil)
		}
		if !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		im.Notef("etcd has compacted revisions that the table lacks; copying the keys that differ")
		err = im.to.flush(ctx)
		im.applied = 0
		if err != nil {
			return err
		}
	}
}

// copyAll makes the table equal to etcd at a revision.
func (im *importer) copyAll(ctx context.Context, revision int64) error {
	progress := im.StartProgress()
	stale := maps.Clone(im.to.rows)
	n := int64(0)
	defer progress.End()
	err := im.etcd.scan(ctx, revision, func(row *api.Change) error {
		delete(stale, row.Key)
		n++
		progress.Show(im.table+", copying", n)
		return im.to.put(ctx, row)
	})
	if err != nil {
		return err
	}
	for key := range stale {
		if err = im.to.remove(ctx, key); err != nil {
			return err
		}
	}
	im.applied = revision
	return im.to.flush(ctx)
}

// applyChanges applies etcd's changes up to a revision. Unless it is nil, check sees them first.
func (im *importer) applyChanges(ctx context.Context, last int64, check func([]*mvccpb.Event) error) error {
	for im.applied < last {
		events, err := im.etcd.changes(ctx, im.applied, last)
		if err == nil && check != nil {
			err = check(events)
		}
		if err == nil {
			err = im.apply(ctx, events)
		}
		if err != nil {
			return err
		}
		im.applied = last
		if n := len(events); n > 0 {
			im.applied = events[n-1].GetKv().GetModRevision()
		}
	}
	return nil
}

// apply writes the last event of each key.
func (im *importer) apply(ctx context.Context, events []*mvccpb.Event) (err error) {
	seen := map[string]bool{}
	for _, event := range slices.Backward(events) {
		switch row := rowOf(event.GetKv()); {
		case seen[row.Key]:
		case event.GetType() == mvccpb.DELETE:
			seen[row.Key] = true
			err = im.to.remove(ctx, row.Key)
		default:
			seen[row.Key] = true
			err = im.to.put(ctx, row)
		}
		if err != nil {
			return err
		}
	}
	return im.to.flush(ctx)
}

// finish copies the rest and the leases, and compares all rows. It returns the number of leases.
func (im *importer) finish(ctx context.Context) (int, error) {
	if err := im.catchUp(ctx); err != nil {
		return 0, err
	}
	quietAt := time.Now().Add(quietTime)
	im.Notef("comparing all rows at revision %d", im.applied)
	if err := im.compare(ctx); err != nil {
		return 0, err
	}
	sleep.For(ctx, time.Until(quietAt))
	ids, err := im.etcd.leaseIDs(ctx)
	if err != nil {
		return 0, err
	}
	ttls, err := im.etcd.terms(ctx, ids)
	if err != nil {
		return 0, err
	}
	for id := range im.to.leases {
		ids[id] = true
	}
	for id := range ids {
		if err = im.to.setLease(ctx, id, max(ttls[id], endedTTL)); err != nil {
			return 0, err
		}
	}
	if err = im.to.flush(ctx); err != nil {
		return 0, err
	}
	last, err := im.etcd.revision(ctx)
	if err == nil {
		err = im.applyChanges(ctx, last, func(events []*mvccpb.Event) error { return im.onlyExpiries(ctx, events) })
	}
	return len(ttls), err
}

// compare reads both sides again.
func (im *importer) compare(ctx context.Context) error {
	var ours *tableState
	var theirs keyspace
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		ours, err = im.readTable(ctx, nil)
		return err
	})
	g.Go(func() (err error) {
		theirs, err = im.readEtcd(ctx, im.applied)
		return err
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if ours.Revision > im.applied {
		im.own = ours.Revision
	}
	if keys := ours.rows.differences(theirs); len(keys) > 0 {
		return fault.WithHint(fmt.Errorf("table %s differs from etcd in %s: %s", im.table, plural.Count(len(keys), "row"), listKeys(keys)),
			"run only one import into a table at a time")
	}
	return nil
}

// onlyExpiries refuses changes that a client has made. Leases go on expiring when their clients have stopped.
func (im *importer) onlyExpiries(ctx context.Context, events []*mvccpb.Event) error {
	live, err := im.etcd.leaseIDs(ctx)
	if err != nil {
		return err
	}
	for _, event := range events {
		if lease := api.LeaseID(event.GetPrevKv().GetLease()); event.GetType() != mvccpb.DELETE || lease == 0 || live[lease] {
			return refusef("stop that writer too", "a client of etcd wrote %.100q after the switch, so table %s stays closed", event.GetKv().GetKey(), im.table)
		}
	}
	return nil
}
