//go:build unix

package recovery

import (
	"cmp"
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/state/table"
)

// replica is one survivor's copy of a table.
type replica struct {
	db          *store.DB
	id          api.TableID
	log         *raftlog.Log
	lastTerm    uint64
	quarantined bool
}

// openReplica returns an error that wraps raftlog.ErrNoReplica if db has no copy.
func openReplica(db *store.DB, id api.TableID) (*replica, error) {
	log, err := raftlog.Open(db, uint64(id), raftlog.NewCache(0))
	if err != nil {
		return nil, err
	}
	r := &replica{db: db, id: id, log: log}
	if r.lastTerm, err = log.Term(log.Last()); err != nil {
		return nil, err
	}
	r.quarantined, err = rafthost.Quarantined(db, uint64(id), log.Replica())
	return r, err
}

// betterThan orders copies as a raft election does, so the better one has every committed
// entry of the other. A quarantined copy is the last resort.
func (r *replica) betterThan(other *replica) bool {
	if r.grade() != other.grade() {
		return r.grade() > other.grade()
	}
	return cmp.Or(
		cmp.Compare(r.lastTerm, other.lastTerm),
		cmp.Compare(r.log.Last(), other.log.Last()),
		cmp.Compare(committed(r.log), committed(other.log)),
	) > 0
}

// grade ranks an empty copy below a quarantined one, and that below all others.
func (r *replica) grade() int {
	switch {
	case r.log.Last() == 0:
		return 0
	case r.quarantined:
		return 1
	}
	return 2
}

// read calls f with the table after the whole log. That includes entries not known to be committed here: this replica
// may have been part of the quorum that acknowledged them. The table's state machine applies them to a batch that is
// never committed, so the disk does not change.
func (r *replica) read(f func(*table.Snapshot) error) error { return r.readAt(r.log.Last(), f) }

// readAt is read up to an index of the log.
func (r *replica) readAt(last uint64, f func(*table.Snapshot) error) (err error) {
	machine, err := table.Open(r.db, r.id)
	if err != nil {
		return err
	}
	tail := r.db.NewBatch()
	defer func() { err = errors.Join(err, tail.Close()) }()
	err = replay(r.log, last, func(e rafthost.Entry) error {
		_, _, failed := machine.Apply(tail, e.Index, e.Term, e.Elapsed, e.Data)
		return failed
	})
	if err != nil {
		return err
	}
	machine.Flush(tail)
	snapshot, err := table.OpenSnapshot(tail, r.id)
	if err != nil {
		return err
	}
	return errors.Join(f(snapshot), snapshot.Close())
}

// rows yields the rows that read shows.
func (r *replica) rows(yield func(api.Change, error) bool) {
	opened := false
	err := r.read(func(s *table.Snapshot) error {
		opened = true
		if s.History != nil {
			s.HeadRows(yield)
		} else {
			s.Rows(yield)
		}
		return nil
	})
	if !opened { // otherwise Rows has reported its error
		yield(api.Change{}, err)
	}
}

// source returns the copy as the source of a restore. setting is the table's history in the metadata, which may be
// older or newer than the copy.
func (r *replica) source(name string, setting api.History) (backup.Source, error) {
	source := backup.Source{Name: name, Rows: r.rows, History: setting, Revision: int64(r.log.Last())}
	err := r.read(func(s *table.Snapshot) (failed error) {
		if h := s.History; h != nil {
			source.History = cmp.Or(setting, api.HistoryOf(h.Retention))
			source.Revision = h.Revision
			source.Closed = h.Closed
			source.Leases, failed = s.Terms()
		}
		return failed
	})
	return source, err
}

// completeTo returns the version up to which the copy has every write: that of its last committed entry.
func (r *replica) completeTo() (api.Version, error) {
	version := api.Version{Table: r.id, Index: committed(r.log)}
	err := r.readAt(version.Index, func(s *table.Snapshot) error {
		if s.History != nil {
			version.Index = uint64(s.History.Revision)
		}
		return nil
	})
	return version, err
}

// count reads all rows and returns their number.
func (r *replica) count(ctx context.Context) (rows int64, _ error) {
	for _, err := range r.rows {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, err
		}
		rows++
	}
	return rows, nil
}
