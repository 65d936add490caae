package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

// Metadata is this node's replica of the meta group, and its access to the leader.
type Metadata struct {
	*shared

	peers  *Peers
	roster *Roster

	opened       chan struct{} // closed once the replica is open
	state        atomic.Pointer[rafthost.State]
	gauge        rafthost.Gauge
	featureLevel uint64 // last value given to Options.OnFeatureLevel; only Open and maintain use it
	withdrawals  withdrawals

	// State of the leader.
	exitLock chan struct{} // capacity 1: held while a stop is approved or a disk replaced
	newDisks newDisks      // guarded by exitLock
	rolls    rollContact
	loads    loads

	mu struct {
		sync.Mutex
		meta       ready.Latch
		leaderless leaderless
		renewed    time.Time // last renewal of this node's lease; zero while it holds none
	}
}

// openMeta opens the metadata replica, or creates it on a new member.
func (md *Metadata) openMeta(ctx context.Context) error {
	f := md.boot.Formation()
	state, first, err := md.loadMeta(f)
	if err != nil {
		return fmt.Errorf("meta group: %w", err)
	}
	v := state.View()
	own := md.boot.Replica()
	if own == 0 {
		return fmt.Errorf("meta group: node %s is not among the members of cluster %s", md.o.Node, f.ClusterID)
	}
	g := rafthost.GroupOptions{
		Vital: true,
		Group: uint64(api.MetaGroup), Replica: own, Nodes: metaNodes(v.Members),
		Machine: &machine{md: md, state: state}, Gauge: &md.gauge,
		First:        func(b *store.Batch) { writeMeta(b, first) },
		Arrive:       func() rafthost.SnapshotSink { return &incomingSnapshot{md: md} },
		NeverQuiesce: true, // never quiesced: every node must see changes immediately
	}
	for _, m := range f.Members {
		g.Voters = append(g.Voters, f.Replica(m.Node))
	}
	md.view.Store(v)
	if err := md.o.Host.Add(ctx, g); err != nil {
		return fmt.Errorf("meta group: %w", err)
	}
	close(md.opened)
	md.changed.Fire()
	return nil
}

// loadMeta reads the metadata from disk. On a new member it returns the genesis state, and the
// records to write for it.
func (md *Metadata) loadMeta(f *wire.Formation) (*meta.State, []meta.Change, error) {
	state, err := ReadMeta(md.o.DB)
	if err != nil {
		return nil, nil, err
	}
	if !state.View().Formation.ClusterID.IsZero() {
		return state, nil, md.checkFeatureLevel(state.View())
	}
	first, err := state.Genesis(*f)
	return state, first, err
}

// checkFeatureLevel returns an error if this release does not support a view's feature level, since it could
// misread later entries.
func (md *Metadata) checkFeatureLevel(v *meta.View) error {
	if md.o.Levels.Speaks(v.Level) {
		return nil
	}
	e := meta.LevelError(md.o.Node, md.o.Version, md.o.Levels, v.Level)
	return fmt.Errorf("%w: %s: %s", wire.ErrNewer, e.Message, e.Hint)
}

// publishFeatureLevel passes a changed feature level to Options.OnFeatureLevel. Only Open and maintain call it.
func (md *Metadata) publishFeatureLevel(ctx context.Context) {
	level := md.View().Level
	if level == md.featureLevel {
		return
	}
	if err := md.o.OnFeatureLevel(level); err != nil {
		md.o.Log.ErrorContext(ctx, "feature level not stored", "feature_level", level, "error", err)
		return
	}
	if md.featureLevel != 0 {
		md.o.Log.InfoContext(ctx, "feature level raised", "feature_level", level)
	}
	md.featureLevel = level
}

// leader returns the metadata leader according to the local replica, or to a heartbeat with a later term.
func (md *Metadata) leader() string {
	s := md.state.Load()
	switch announced := md.directory.Announcement(api.MetaGroup); {
	case announced.Term > s.Term:
		return announced.By.Node
	case s.Leads && md.peers.selfStalled():
		return ""
	}
	return md.roster.metaNode(s.Lead)
}

// RaftLeader returns the metadata's leader and term according to the local replica.
func (md *Metadata) RaftLeader() (node string, term uint64) {
	s := md.state.Load()
	return md.roster.metaNode(s.Lead), s.Term
}

// leads reports whether this node is the active metadata leader.
func (md *Metadata) leads() bool { return md.state.Load().Owns && md.leader() == md.o.Node }

// MemberState returns what this node knows of a member, which may be itself.
func (md *Metadata) MemberState(node string) meta.MemberState {
	return meta.MemberState{Leads: md.leader() == node, InContact: node == md.o.Node || md.peers.inContact(node), DiskFull: md.peers.DiskFull(node)}
}

// Running reports whether this node, or a peer that it hears, counts a member as up. A member can run
// without a lease, as when only its link to the metadata leader is broken.
func (md *Metadata) Running(node string) bool {
	return md.peers.running(node)
}

// Elsewhere returns a live peer to resolve table names while this node's raft loop is stalled. It
// returns "" if the loop runs or no peer is known.
func (md *Metadata) Elsewhere() string {
	if !md.peers.selfStalled() {
		return ""
	}
	living := md.peers.detector.Up()
	leader := md.leader()
	if len(living) == 0 || slices.Contains(living, leader) {
		return leader
	}
	return living[0]
}

// Opened returns a channel that is closed once the replica is open.
func (md *Metadata) Opened() <-chan struct{} { return md.opened }
