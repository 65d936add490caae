package export

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/state/table"
	"tidal/node/kit/sleep"
)

const (
	// catchUpPoll is the interval at which an export checks whether its replica has caught up.
	catchUpPoll = 2 * time.Millisecond
	// catchUpLimit is the longest wait for that. The owner is never behind, so it can take over.
	catchUpLimit = 300 * time.Millisecond
)

// stored is a snapshot of a local replica.
type stored struct {
	snapshot *table.Snapshot
	heads    bool
	terms    []api.LeaseTerm
}

func (s stored) Rows(context.Context) iter.Seq2[api.Change, error] {
	if s.heads {
		return s.snapshot.HeadRows
	}
	return s.snapshot.Rows
}

func (s stored) Terms() []api.LeaseTerm { return s.terms }

func (s stored) Close(context.Context) { _ = s.snapshot.Close() } // Rows has reported its error

// openLocal opens a snapshot of this node's replica.
func (ex *Exporter) openLocal(ctx context.Context, call wire.ExportCall) (Snapshot, moment, error) {
	// A local read is refused if the replica is missing, quarantined, being filled or closed. A restore that
	// continues must see what the closed table has.
	refused := ex.o.Tables.CheckReadable(ctx, call.Table)
	if refused != nil && (!call.Revisions || call.Local || api.CodeOf(refused) != api.CodeNotReady) {
		return nil, moment{}, ex.unreadable(refused)
	}
	if !call.Local {
		if err := ex.awaitAcknowledged(ctx, call.Table); err != nil {
			return nil, moment{}, err
		}
	}
	snapshot, err := table.OpenSnapshot(ex.o.DB, call.Table)
	if err != nil {
		return nil, moment{}, ex.unreadable(err)
	}
	s, at, err := describe(snapshot, call.Revisions)
	if info, exists := ex.o.Cluster.View().Table(call.Table); exists && info.Restore.Closed {
		at.closed = true
	}
	if err == nil && !at.closed {
		err = refused
	}
	if err != nil {
		return nil, moment{}, ex.unreadable(errors.Join(err, snapshot.Close()))
	}
	return s, at, nil
}

// describe reads the state of a snapshot. With revisions, that of a history table includes the leases.
func describe(snapshot *table.Snapshot, revisions bool) (stored, moment, error) {
	applied, err := raftlog.ReadApplied(snapshot.Applied)
	s := stored{snapshot: snapshot}
	at := moment{index: applied.Index}
	switch h := snapshot.History; {
	case err != nil || h == nil:
	case revisions:
		s.heads = true
		at.revision = h.Revision
		at.closed = h.Closed
		s.terms, err = snapshot.Terms()
	case h.Closed:
		err = apierr.NotReady("the table is being restored")
	}
	return s, at, err
}

// unreadable returns the refusal for a local replica that cannot be read.
func (ex *Exporter) unreadable(err error) error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return apierr.NotReady("%s", e.Message)
	}
	return apierr.NotReady("node %s cannot read its replica: %v", ex.o.Node, err)
}

// unconfirmed returns the refusal for a replica that is not known to have all acknowledged writes. Its code tells Open,
// also on another node, that a later attempt may succeed.
func unconfirmed(format string, args ...any) error {
	return &api.Error{Code: api.CodeNoOwner, Message: fmt.Sprintf(format, args...)}
}

// awaitAcknowledged waits until the local replica has applied all acknowledged writes.
func (ex *Exporter) awaitAcknowledged(ctx context.Context, id api.TableID) error {
	index, err := ex.confirmedIndex(ctx, id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpLimit)
	defer cancel()
	for {
		local, _ := ex.o.Tables.Local(id)
		if local.Applied >= index {
			return nil
		}
		if !sleep.For(ctx, catchUpPoll) {
			return unconfirmed("the replica on node %s is behind", ex.o.Node)
		}
	}
}

// confirmedIndex returns the applied index of a table's owner, after a quorum has confirmed
// that owner.
func (ex *Exporter) confirmedIndex(ctx context.Context, id api.TableID) (uint64, error) {
	local, _ := ex.o.Tables.Local(id)
	route, _ := ex.o.Cluster.Peers.Find(local.Name)
	switch route.Owner {
	case "":
		return 0, unconfirmed("no node owns it")
	case ex.o.Node:
		if ex.o.Host.ReadIndex(ctx, uint64(id)) == nil {
			local, _ = ex.o.Tables.Local(id)
			return local.Applied, nil
		}
	default:
		answer, err := ex.o.Cluster.Peers.Ask(ctx, route.Owner, wire.MethodConfs, wire.AppendTableIDs(nil, []api.TableID{id}))
		if err != nil {
			return 0, unconfirmed("its owner, node %s, does not answer", route.Owner)
		}
		confs, err := wire.DecodeConfs(answer)
		if err != nil {
			return 0, err
		}
		if len(confs) == 1 && confs[0].Current {
			return confs[0].Index, nil
		}
	}
	return 0, unconfirmed("its owner, node %s, reaches no quorum", route.Owner)
}
