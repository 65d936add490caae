package owner

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
)

// handOverTimeout limits one attempt to hand over a table whose local replica is quarantined.
const handOverTimeout = 2 * time.Second

// Quarantine quarantines a local replica whose state differs from the majority's. The replica serves no reads,
// sends no snapshots, and hands the table over if it leads. Its log is intact, so it keeps following. The
// quarantine is durable before Quarantine returns, and lasts until the replica is removed or a snapshot
// replaces its state. Errors: rafthost.ErrNoGroup if the replica is not here, or a disk error.
func (t *Tables) Quarantine(ctx context.Context, id api.TableID, replica uint64) error {
	r := t.find(id)
	if r == nil || r.id != replica {
		return rafthost.ErrNoGroup
	}
	b := t.o.DB.NewBatch()
	rafthost.Quarantine(b, uint64(id), replica)
	if err := b.Commit(true); err != nil {
		return fmt.Errorf("quarantine a replica of table %s: %w", r.info.Name, err)
	}
	if !r.quarantined.Swap(true) {
		t.quarantined.Add(1)
		if t.o.OnQuarantine != nil {
			t.o.OnQuarantine(r.info.Name)
		}
	}
	t.handOverQuarantined(ctx)
	return nil
}

// loadQuarantine restores a replica's quarantine from the disk.
func (t *Tables) loadQuarantine(r *replica) error {
	quarantined, err := rafthost.Quarantined(t.o.DB, uint64(r.info.ID), r.id)
	if err != nil {
		return fmt.Errorf("table %s: %w", r.info.Name, err)
	}
	if quarantined {
		r.quarantined.Store(true)
		t.quarantined.Add(1)
	}
	return nil
}

// liftQuarantine ends the quarantine of a replica that was removed, or replaced by a snapshot.
func (t *Tables) liftQuarantine(r *replica) error {
	if !r.quarantined.Swap(false) {
		return nil
	}
	t.quarantined.Add(-1)
	b := t.o.DB.NewBatch()
	b.Delete(store.QuarantineKey(uint64(r.info.ID)))
	return b.Commit(false) // the removal or the snapshot is already durable
}

// Quarantined returns the quarantined local replicas, sorted by table id.
func (t *Tables) Quarantined() []Local {
	if t.quarantined.Load() == 0 {
		return nil
	}
	var out []Local
	for _, r := range t.ordered() {
		if r.quarantined.Load() {
			out = append(out, r.local())
		}
	}
	return out
}

// handOverQuarantined tries to hand over every table that a quarantined local replica leads.
func (t *Tables) handOverQuarantined(ctx context.Context) {
	if t.quarantined.Load() == 0 {
		return
	}
	for _, r := range t.ordered() {
		if !r.quarantined.Load() || !r.state.Load().Leads {
			continue
		}
		for _, node := range r.placement.Load().nodes {
			limited, cancel := context.WithTimeout(ctx, handOverTimeout)
			err := t.HandOver(limited, r.info.ID, node)
			cancel()
			if err == nil {
				break
			}
		}
	}
}
