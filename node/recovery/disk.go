//go:build unix

package recovery

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/state/meta"
)

// replayBytes limits the size of one read from a log.
const replayBytes = 4 << 20

// disk is a survivor's data directory, locked and open for reading.
type disk struct {
	Survivor

	stopped    *node.Stopped
	db         *store.DB
	view       *meta.View // after all entries that are known to be committed
	metaCommit uint64
	latest     *meta.View // after all entries
	metaTerm   uint64     // of the last entry
	metaLast   uint64
}

func openDisk(dir string) (*disk, error) {
	stopped, err := node.OpenStopped(dir)
	if err != nil {
		return nil, readError(dir, err)
	}
	d := &disk{Survivor: Survivor{Data: dir}, stopped: stopped, db: stopped.Database()}
	if err = d.readMetadata(); err == nil {
		err = d.readLastContact()
	}
	if err != nil {
		return nil, readError(dir, errors.Join(fmt.Errorf("%s: %w", dir, err), stopped.Close()))
	}
	return d, nil
}

func (d *disk) readMetadata() error {
	id, err := d.stopped.Identity()
	if err != nil {
		return err
	}
	log, err := raftlog.Open(d.db, uint64(api.MetaGroup), raftlog.NewCache(0))
	if errors.Is(err, raftlog.ErrNoReplica) {
		return errNeverJoined
	}
	if err != nil {
		return err
	}
	state, err := cluster.ReadMeta(d.db)
	if err != nil {
		return err
	}
	d.Node = id.Node
	d.metaCommit = committed(log)
	d.metaLast = log.Last()
	d.view = state.View()
	if d.metaTerm, err = log.Term(d.metaLast); err != nil {
		return err
	}
	err = replay(log, d.metaLast, func(e rafthost.Entry) error {
		_, failed := state.Apply(e.Index, e.Data)
		if e.Index <= d.metaCommit {
			d.view = state.View()
		}
		return failed
	})
	d.latest = state.View()
	return err
}

func (d *disk) readLastContact() error {
	return d.db.Scan(store.NodeKey(store.NodeSeen), store.NodeKey(store.NodeSeen+1), func(_, value []byte) error {
		seen, err := wire.DecodeSighting(value)
		if err == nil && seen.Incarnation.Node != d.Node && seen.At.After(d.LastContact) {
			d.LastContact = seen.At.UTC().Truncate(time.Second)
		}
		return err
	})
}

// committed returns the highest index that a replica knows to be committed.
func committed(log *raftlog.Log) uint64 { return max(log.Hard().Commit, log.Applied().Index) }

// replay calls apply for the state machine's entries after the applied one, up to last.
func replay(log *raftlog.Log, last uint64, apply func(rafthost.Entry) error) error {
	for next := log.Applied().Index + 1; next <= last; {
		entries, err := log.Entries(next, last+1, replayBytes)
		if err != nil {
			return err
		}
		for _, stored := range entries {
			if stored.GetType() != pb.EntryNormal {
				continue
			}
			e := rafthost.Entry{Index: stored.GetIndex(), Term: stored.GetTerm()}
			if len(stored.GetData()) > 0 {
				e.Elapsed, e.Data, err = rafthost.Unstamp(stored.GetData())
			}
			if err == nil {
				err = apply(e)
			}
			if err != nil {
				return err
			}
		}
		next += uint64(len(entries))
	}
	return nil
}
