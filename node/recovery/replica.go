//go:build unix

package recovery

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/internal/rafthost"
	"tidal/node/internal/raftlog"
	"tidal/node/internal/store"
	"tidal/node/internal/table"
	"tidal/node/internal/wire"
)

// replica is one survivor's copy of a table.
type replica struct {
	db       *store.DB
	id       api.TableID
	log      *raftlog.Log
	lastTerm uint64
	fenced   bool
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
	r.fenced, err = rafthost.Quarantined(db, uint64(id), log.Replica())
	return r, err
}

// betterThan orders copies as a raft election does, so the better one has every committed
// entry of the other. A fenced copy is the last resort.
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

// grade ranks an empty copy below a fenced one, and that below all others.
func (r *replica) grade() int {
	switch {
	case r.log.Last() == 0:
		return 0
	case r.fenced:
		return 1
	}
	return 2
}

// rows yields the table's rows with the whole log applied. That includes entries not known to be committed here: this
// replica may have been part of the quorum that acknowledged them.
func (r *replica) rows(yield func(api.Change, error) bool) {
	tail, err := r.unapplied()
	if err != nil {
		yield(api.Change{}, err)
		return
	}
	snapshot, err := table.OpenSnapshot(r.db, r.id)
	if err != nil {
		yield(api.Change{}, err)
		return
	}
	defer func() { _ = snapshot.Close() }() // Rows has reported its error
	backup.Apply(snapshot.Rows, tail.sorted)(yield)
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

// unapplied returns the effect of the entries after the applied one. The table's state
// machine decides conditions and duplicates; its writes are discarded.
func (r *replica) unapplied() (changes, error) {
	machine, err := table.Open(r.db, r.id)
	if err != nil {
		return nil, err
	}
	tail := changes{}
	return tail, replay(r.log, r.log.Last(), func(e rafthost.Entry) error {
		discarded := r.db.NewBatch()
		_, result, err := machine.Apply(discarded, e.Index, e.Term, e.Elapsed, e.Data)
		if err = errors.Join(err, discarded.Close()); err != nil {
			return err
		}
		if answer, ok := result.(*table.Answer); ok && answer.Code == "" && answer.Version == e.Index {
			return tail.add(e.Data)
		}
		return nil
	})
}

// changes holds the last change of each key.
type changes map[string]api.Change

func (c changes) add(command []byte) error {
	cmd, err := wire.DecodeCommand(command)
	if err != nil {
		return err
	}
	if cmd.Op != api.OpBatch {
		c[cmd.Key] = api.Change{Key: cmd.Key, Value: bytes.Clone(cmd.Value), Delete: cmd.Op == api.OpDelete}
		return nil
	}
	each := wire.ReadChanges(cmd.Value)
	for each.Next() {
		key := string(each.Key)
		c[key] = api.Change{Key: key, Value: bytes.Clone(each.Value), Delete: each.Delete}
	}
	return each.Err()
}

func (c changes) sorted(yield func(api.Change, error) bool) {
	for _, key := range slices.Sorted(maps.Keys(c)) {
		if !yield(c[key], nil) {
			return
		}
	}
}
