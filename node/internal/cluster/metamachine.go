package cluster

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

// machine adapts the metadata state to rafthost.Machine. Only the host's loop uses it.
type machine struct {
	md    *Metadata
	state *meta.State
	dirty bool
}

// Apply implements rafthost.Machine.
func (m *machine) Apply(b *store.Batch, e rafthost.Entry) ([16]byte, any, error) {
	res, err := m.state.Apply(e.Index, e.Data)
	if err != nil {
		return [16]byte{}, nil, err
	}
	if err = m.md.checkFeatureLevel(m.state.View()); err != nil {
		return [16]byte{}, nil, fmt.Errorf("meta entry %d: %w", e.Index, err)
	}
	writeMeta(b, res.Changes)
	m.dirty = m.dirty || len(res.Changes) > 0
	if !res.Withdrawn.IsZero() {
		m.md.withdrawals.note(res.Withdrawn)
	}
	return res.ID, &res.Answer, nil
}

// Flush implements rafthost.Machine. Apply has already written each change.
func (m *machine) Flush(*store.Batch) {}

// Committed implements rafthost.Machine.
func (m *machine) Committed() {
	if m.dirty {
		m.dirty = false
		m.md.view.Store(m.state.View())
		m.md.changed.Fire()
	}
}

func metaKey(key []byte) []byte {
	return append(store.GroupKey(uint64(api.MetaGroup), store.SubState), key...)
}

func writeMeta(b *store.Batch, changes []meta.Change) {
	for _, ch := range changes {
		if ch.Value == nil {
			b.Delete(metaKey(ch.Key))
		} else {
			b.Set(metaKey(ch.Key), ch.Value)
		}
	}
}

// ReadMeta reads the metadata from a node's database. An empty database yields an empty state.
func ReadMeta(db *store.DB) (*meta.State, error) {
	var scanErr error
	records := func(yield func(k, v []byte) bool) {
		lo := metaKey(nil)
		scanErr = db.Scan(lo, store.GroupEnd(uint64(api.MetaGroup), store.SubState), func(k, v []byte) error {
			if !yield(append([]byte(nil), k[len(lo):]...), append([]byte(nil), v...)) {
				return store.ErrStop
			}
			return nil
		})
	}
	state, err := meta.Load(iter.Seq2[[]byte, []byte](records))
	return state, errors.Join(scanErr, err)
}

// incomingSnapshot collects a snapshot of the metadata.
type incomingSnapshot struct {
	md      *Metadata
	records [][2][]byte
	state   *meta.State
}

// Add implements rafthost.SnapshotSink.
func (a *incomingSnapshot) Add(key, value []byte) error {
	a.records = append(a.records, [2][]byte{slices.Clone(key[1:]), slices.Clone(value)})
	return nil
}

// Done implements rafthost.SnapshotSink.
func (a *incomingSnapshot) Done() (err error) {
	a.state, err = meta.Load(func(yield func(k, v []byte) bool) {
		for _, r := range a.records {
			if !yield(r[0], r[1]) {
				return
			}
		}
	})
	a.records = nil
	if err == nil {
		err = a.md.checkFeatureLevel(a.state.View())
	}
	if err != nil {
		return fmt.Errorf("meta group: %w", err)
	}
	return nil
}

// Machine implements rafthost.SnapshotSink.
func (a *incomingSnapshot) Machine() (rafthost.Machine, error) {
	a.md.view.Store(a.state.View())
	a.md.changed.Fire()
	return &machine{md: a.md, state: a.state}, nil
}

// maxWithdrawn is the capacity of withdrawals. It exceeds the number of nodes.
const maxWithdrawn = 64

// withdrawals lists the incarnations that recently withdrew their leases.
type withdrawals struct {
	mu   sync.Mutex
	last []api.Incarnation // the newest at the end
}

func (w *withdrawals) note(inc api.Incarnation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last = append(w.last[max(0, len(w.last)-maxWithdrawn+1):], inc)
}

func (w *withdrawals) has(inc api.Incarnation) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.last, inc)
}

// Withdrew reports whether an incarnation has recently withdrawn its lease.
func (md *Metadata) Withdrew(inc api.Incarnation) bool { return md.withdrawals.has(inc) }
