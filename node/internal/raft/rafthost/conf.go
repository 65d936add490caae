package rafthost

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/raft/raftlog"
	"tidal/node/kit/defects"
)

// ErrConfRefused reports a configuration change that had no effect, because another was in progress or
// because it would remove or demote the leader.
var ErrConfRefused = errors.New("the change of the configuration was refused")

// ChangeKind is the operation of a Change on a replica.
type ChangeKind uint8

// The kinds of Change.
const (
	AddLearner    ChangeKind = iota + 1 // adds a learner, or demotes a voter
	AddVoter                            // adds a voter, or promotes a learner
	RemoveReplica                       // removes a voter or a learner
)

// Change is one replica's part of a change of the configuration.
type Change struct {
	Kind    ChangeKind
	Replica uint64
}

// Conf is a group's configuration, as this replica has applied it.
type Conf struct {
	Voters   []uint64
	Outgoing []uint64 // the old voters of a joint configuration, whose majority is needed too
	Learners []uint64
	Joint    bool // Outgoing is not empty
	// Settled is true, on the leader only, once a majority of the voters has stored a commit index that
	// covers this configuration and no further change is pending. Until then the votes of removed replicas
	// may be needed, so their data must not be deleted.
	Settled bool
}

// confChange is a pending configuration change. Raft silently replaces a change that it refuses with an
// empty entry, so the outcome is known only when the entry at index is applied.
type confChange struct {
	changes []Change
	done    func(error)
	index   uint64 // 0 until proposed, then confStepped, then the index of its entry
	applied bool   // applied, but not settled yet
}

// ChangeConf changes a group's configuration, several replicas at once through a
// joint configuration. done is called once the new configuration is settled, or with
// ErrNoGroup, ErrNotLeader, ErrBusy, ErrConfRefused (nothing was done) or ErrUnknown.
func (s *Stepper) ChangeConf(group uint64, changes []Change, done func(error)) {
	g := s.groups[group]
	switch {
	case g == nil:
		done(ErrNoGroup)
		return
	case !g.state.Leads:
		done(ErrNotLeader)
		return
	case g.conf != nil || g.transfer != nil:
		done(ErrBusy)
		return
	case len(changes) == 0:
		done(ErrConfRefused)
		return
	}
	for _, ch := range changes {
		if ch.Replica == g.state.Replica && ch.Kind != AddVoter {
			done(ErrConfRefused) // a leader is never removed or demoted: it hands over first
			return
		}
	}
	g.conf = &confChange{changes: changes, done: done}
	s.markActive(g)
}

// SetNodes sets the node of each replica of a group. Messages from and to other replicas are dropped.
func (s *Stepper) SetNodes(group uint64, nodes map[uint64]string) {
	if g := s.groups[group]; g != nil {
		g.nodes = maps.Clone(nodes)
	}
}

// proposeConf proposes the pending change, as the last entry of the pass.
func (g *group) proposeConf() {
	c := g.conf
	if c == nil || c.index != 0 {
		return
	}
	if !g.state.Leads || g.transfer != nil {
		g.endConf(ErrNotLeader)
		return
	}
	cc := &pb.ConfChangeV2{}
	for _, ch := range c.changes {
		t := pb.ConfChangeAddNode
		switch ch.Kind {
		case AddLearner:
			t = pb.ConfChangeAddLearnerNode
		case RemoveReplica:
			t = pb.ConfChangeRemoveNode
		case AddVoter:
		}
		cc.Changes = append(cc.Changes, &pb.ConfChangeSingle{Type: t.Enum(), NodeId: &ch.Replica})
	}
	data, err := proto.Marshal(cc)
	if err != nil {
		g.endConf(fmt.Errorf("%w: %w", ErrConfRefused, err))
		return
	}
	e := &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Data: data}
	m := &pb.Message{Type: pb.MsgProp.Enum(), From: &g.state.Replica, Entries: []*pb.Entry{e}}
	if err := g.rn.Step(m); err != nil {
		g.endConf(ErrBusy)
		return
	}
	c.index = confStepped
}

// confStepped is the placeholder index of a proposed change that has not appeared in a Ready yet.
const confStepped = ^uint64(0)

// confAppended records the entries that raft appends in a pass. A change proposed in that pass is the last
// of them.
func (g *group) confAppended(entries []*pb.Entry) {
	if len(entries) == 0 {
		return
	}
	g.lastAppended = entries[len(entries)-1].GetIndex()
	g.lastConfIndex = min(g.lastConfIndex, entries[0].GetIndex()-1) // entries overwrite the log from their first index
	for _, e := range entries {
		if e.GetType() != pb.EntryNormal {
			g.lastConfIndex = e.GetIndex()
		}
	}
	if g.conf != nil && g.conf.index == confStepped {
		g.conf.index = g.lastAppended
	}
}

// confChanging reports whether the log may hold an unapplied configuration change, or the configuration is
// joint. A leader holds proposals back meanwhile. Otherwise a replica that is leaving, or has not applied
// its promotion, could get the longest log: it would reject every candidate and never campaign.
func (g *group) confChanging() bool {
	a := g.log.Applied()
	return a.Index < g.lastConfIndex || len(a.Conf.GetVotersOutgoing()) > 0
}

// retryReads requeues the unconfirmed reads, because raft may be waiting for removed voters.
func (g *group) retryReads() {
	g.reads = slices.DeleteFunc(g.reads, func(r readWait) bool {
		if r.index == 0 {
			g.newReads = append(g.newReads, r.done...)
		}
		return r.index == 0
	})
}

// settled reports whether a majority of the voters knows that conf is committed, given the leader's
// applied index. Replicas act on their applied configuration, and at first only the leader knows the
// commit index. Every later append carries that index into the follower's synced batch, so the commit of a
// later entry is the proof.
func (g *group) settled(conf *pb.ConfState, applied uint64) bool {
	return len(conf.GetVotersOutgoing()) == 0 && (applied > g.settleAfter || defects.On(g.defect == LeadersWord))
}

// finishConf proposes the next entry that a configuration change needs, unless other entries are in
// flight: first the exit from the joint configuration, then an empty entry that settles the new one. Raft
// proposes the exit only when an entry is applied, and drops it during a hand-over. finishConf reports
// whether it proposed an entry.
func (g *group) finishConf(rd *raft.Ready) bool {
	a := g.log.Applied()
	last, _ := g.log.LastIndex() // never fails
	if !g.state.Owns || g.transfer != nil || a.Index != last || len(rd.Entries)+len(rd.CommittedEntries) > 0 || g.settled(a.Conf, a.Index) {
		return false
	}
	e := &pb.Entry{}
	if len(a.Conf.GetVotersOutgoing()) > 0 {
		if defects.On(g.defect == JointLeftByRaft) {
			return false
		}
		e.Type = pb.EntryConfChangeV2.Enum() // an empty change leaves the joint configuration
	}
	return g.rn.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: &g.state.Replica, Entries: []*pb.Entry{e}}) == nil
}

// quorum reports whether the replicas that satisfy has are a majority of the voters. A joint configuration
// needs a majority of both sets.
func (g *group) quorum(has func(id uint64) bool) bool {
	conf := g.log.Applied().Conf
	for _, voters := range [][]uint64{conf.GetVoters(), conf.GetVotersOutgoing()} {
		n := 0
		for _, id := range voters {
			if has(id) {
				n++
			}
		}
		if len(voters) > 0 && 2*n <= len(voters) {
			return false
		}
	}
	return true
}

// confApplied advances the pending change after e is applied, and queues its result once it is refused or
// settled. conf is the configuration after e.
func (g *group) confApplied(e *pb.Entry, conf *pb.ConfState, answers *[]func()) {
	c := g.conf
	if c == nil {
		return
	}
	if e.GetIndex() == c.index {
		if e.GetType() == pb.EntryNormal {
			g.conf = nil
			*answers = append(*answers, func() { c.done(ErrConfRefused) })
			return
		}
		c.applied = true
	}
	if c.applied && g.settled(conf, e.GetIndex()) {
		g.conf = nil
		*answers = append(*answers, func() { c.done(nil) })
	}
}

func (g *group) endConf(err error) {
	if c := g.conf; c != nil {
		g.conf = nil
		c.done(err)
	}
}

// abortConf fails the pending change when the leadership ends.
func (g *group) abortConf() {
	if g.conf != nil && g.conf.index == 0 {
		g.endConf(ErrNotLeader)
	}
	g.endConf(ErrUnknown)
}

// configuration returns the applied configuration.
func (g *group) configuration() Conf {
	a := g.log.Applied()
	return Conf{
		Voters:   slices.Clone(a.Conf.GetVoters()),
		Outgoing: slices.Clone(a.Conf.GetVotersOutgoing()),
		Learners: append(slices.Clone(a.Conf.GetLearners()), a.Conf.GetLearnersNext()...),
		Joint:    len(a.Conf.GetVotersOutgoing()) > 0,
		Settled:  g.state.Owns && g.conf == nil && g.settled(a.Conf, a.Index),
	}
}

// ChangeConf calls Stepper.ChangeConf and waits for the result. It also fails with ErrStopped, and with
// ErrUnknown when ctx ends.
func (h *Host) ChangeConf(ctx context.Context, group uint64, changes []Change) error {
	_, err := h.wait(ctx, ErrUnknown, func(s *Stepper, done func(any, error)) {
		s.ChangeConf(group, changes, func(err error) { done(nil, err) })
	})
	return err
}

// SetNodes is Stepper.SetNodes. Errors: ErrBusy and ErrStopped.
func (h *Host) SetNodes(group uint64, nodes map[uint64]string) error {
	return h.post(0, func(s *Stepper) { s.SetNodes(group, nodes) })
}

// Stored returns the raft id of a group's replica on this disk, open or not. Errors: ErrNoGroup, ErrBusy,
// ErrStopped, or the end of ctx.
func (h *Host) Stored(ctx context.Context, group uint64) (uint64, error) {
	a, err := h.wait(ctx, ErrStopped, func(s *Stepper, done func(any, error)) {
		id, err := raftlog.Replica(s.o.DB, group)
		if errors.Is(err, raftlog.ErrNoReplica) {
			err = ErrNoGroup
		}
		done(id, err)
	})
	id, _ := a.(uint64) // 0 with an error
	return id, err
}
