package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

const (
	confTimeout    = time.Second // for nodes to report their replicas' configurations
	confirmTimeout = 500 * time.Millisecond
	firstLeaseWait = 5 * time.Second // for a node on a newly admitted disk to get its lease
)

// ReplaceDisk retires a member's disk, so that the node can return with an empty one.
func (md *Metadata) ReplaceDisk(ctx context.Context, node string) error {
	m, _ := md.View().Member(node)
	err := md.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaReplaceDisk, Node: node})
	if md.View().Dead(m.Disk) {
		return nil // an error is that of a retry, which found the node alive on its new disk
	}
	return err
}

// replaceAsLeader validates and commits a replacement. The command names no disk, and a waiting node is admitted
// right after it. A second copy in the log would therefore retire the new disk.
func (md *Metadata) replaceAsLeader(ctx context.Context, cmd *wire.MetaCommand) (wire.MetaAnswer, error) {
	select {
	case md.exitLock <- struct{}{}: // the next check must see this command's effect
		defer func() { <-md.exitLock }()
	case <-ctx.Done():
		return wire.MetaAnswer{}, ctx.Err()
	}
	m, known := md.View().Member(cmd.Node)
	switch {
	case !known || m.Leaving:
		return md.commit(ctx, cmd) // which refuses it
	case m.Disk.IsZero():
		return wire.MetaAnswer{}, nil // already replaced, and the log may hold the new disk's admission
	case m.Last.IsZero() && md.newDisks.age(m.Disk, time.Now()) < firstLeaseWait:
		return wire.MetaAnswer{}, apierr.NotReady("node %s may be starting on a new disk", m.Node)
	}
	// A copy whose caller gave up may still be uncommitted. This entry changes nothing, and is applied after it.
	barrier := &wire.MetaCommand{Kind: wire.MetaExpireLease, ID: newID()}
	if _, err := md.commit(ctx, barrier); err != nil || md.View().Dead(m.Disk) {
		return wire.MetaAnswer{}, err
	}
	if err := md.mayReplace(ctx, cmd.Node); err != nil {
		return wire.MetaAnswer{}, err
	}
	return md.commit(ctx, cmd)
}

// newDisks has the time of the first attempt to replace each disk that has never had a lease.
type newDisks map[api.DiskID]time.Time

// age returns the time since the first call for a disk.
func (d newDisks) age(disk api.DiskID, now time.Time) time.Duration {
	if _, seen := d[disk]; !seen {
		d[disk] = now
	}
	return now.Sub(d[disk])
}

// mayReplace returns a conflict if replacing a node's disk would cost a moving table its quorum
// permanently. It runs on the metadata leader. The metadata knows the voters of other tables, but
// those of a moving table must be read from its group.
func (md *Metadata) mayReplace(ctx context.Context, node string) error {
	if _, lives := md.View().Lease(node); lives {
		return nil // the command will be refused
	}
	var moving []*wire.Table
	for _, t := range movingTables(md.View()) {
		if _, holds := t.Replica(node); holds {
			moving = append(moving, t)
		}
	}
	if len(moving) == 0 {
		return nil
	}
	confs, silent := md.askConfs(ctx, moving, node)
	for _, t := range moving {
		conf, known := confs[t.ID]
		why := md.View().QuorumLoss(t, conf.Voters, node)
		if why == "" {
			why = md.View().QuorumLoss(t, conf.Outgoing, node)
		}
		switch {
		case why != "":
			return apierr.Conflict("the disk of node %s is not to be replaced: %s", node, why)
		case !known || !conf.Current:
			return &api.Error{
				Code: api.CodeConflict,
				Message: fmt.Sprintf("the disk of node %s is not to be replaced now: replicas of table %s are moving (%s), "+
					"and no owner of the table reports its voters%s", node, t.Name, t.Moves(), silent.of(t)),
				Hint: "start the nodes that hold its replicas, wait until `tidal tables show " + t.Name + "` shows an owner, and try again; " +
					"if they are gone for good too, the table is lost: `tidal tables remove " + t.Name + "`",
			}
		}
	}
	return nil
}

// queryFailures maps nodes to the reason that they did not report their replicas' configurations.
type queryFailures map[string]string

// of formats the failures of the nodes that hold replicas of a table.
func (s queryFailures) of(t *wire.Table) string {
	var out strings.Builder
	for i, r := range t.Replicas {
		if why := s[r.Node]; why != "" && !slices.ContainsFunc(t.Replicas[:i], func(x wire.Replica) bool { return x.Node == r.Node }) {
			fmt.Fprintf(&out, "; node %s %s", r.Node, why)
		}
	}
	return out.String()
}

// askConfs queries the holders of the tables, except one node, for their raft configurations. For
// each table it returns the owner's configuration, or else the newest.
func (md *Metadata) askConfs(ctx context.Context, tables []*wire.Table, except string) (map[api.TableID]wire.Conf, queryFailures) {
	ctx, cancel := context.WithTimeout(ctx, confTimeout)
	defer cancel()
	var mu sync.Mutex
	newest := map[api.TableID]wire.Conf{}
	silent := queryFailures{}
	var g errgroup.Group
	for node, held := range heldBy(tables) {
		if node == except {
			continue
		}
		g.Go(func() error {
			confs, err := md.askConfsOf(ctx, node, held)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent[node] = "does not answer"
			}
			for _, conf := range confs {
				if was := newest[conf.Table]; (conf.Current && !was.Current) || (conf.Current == was.Current && conf.Index >= was.Index) {
					newest[conf.Table] = conf
				}
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return newest, silent
}

// heldBy groups tables by the nodes that hold their replicas.
func heldBy(tables []*wire.Table) map[string][]api.TableID {
	ids := map[string][]api.TableID{}
	for _, t := range tables {
		for _, r := range t.Replicas {
			if held := ids[r.Node]; !slices.Contains(held, t.ID) {
				ids[r.Node] = append(held, t.ID)
			}
		}
	}
	return ids
}

func (md *Metadata) askConfsOf(ctx context.Context, node string, ids []api.TableID) ([]wire.Conf, error) {
	payload := wire.AppendTableIDs(nil, ids)
	var b []byte
	var err error
	if node == md.o.Node {
		b, err = md.answerConfs(ctx, payload)
	} else {
		b, err = md.peers.Ask(ctx, node, wire.MethodConfs, payload)
	}
	if err != nil {
		return nil, err
	}
	return wire.DecodeConfs(b)
}

// answerConfs returns the raft configurations of local replicas. A configuration is marked current
// if a quorum confirms this node as leader.
func (md *Metadata) answerConfs(ctx context.Context, payload []byte) ([]byte, error) {
	ids, err := wire.DecodeTableIDs(payload)
	if err != nil {
		return nil, err
	}
	confs := make([]wire.Conf, len(ids))
	var g errgroup.Group
	g.SetLimit(64)
	for i, id := range ids {
		g.Go(func() error {
			confs[i] = md.conf(ctx, id)
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return wire.AppendConfs(nil, slices.DeleteFunc(confs, func(x wire.Conf) bool { return len(x.Voters) == 0 })), nil
}

// conf returns the configuration of the local replica of a table, or the zero value.
func (md *Metadata) conf(ctx context.Context, id api.TableID) wire.Conf {
	sure, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	current := md.o.Host.ReadIndex(sure, uint64(id)) == nil
	p, err := md.o.Host.Progress(ctx, uint64(id))
	if err != nil {
		return wire.Conf{}
	}
	return wire.Conf{Table: id, Index: p.Applied, Current: current && p.Owns, Voters: p.Conf.Voters, Outgoing: p.Conf.Outgoing}
}
