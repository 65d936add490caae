package rafthost

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/raft/raftlog"
	"tidal/node/kit/defects"
)

// ErrUnwanted reports that raft rejected a snapshot: the replica already has its contents, or the sender
// is no longer the leader.
var ErrUnwanted = errors.New("the snapshot is not wanted")

// pendingInstall is a staged snapshot that was offered to raft.
type pendingInstall struct {
	stage *Stage
	done  func(error)
}

// Install offers raft a completely staged snapshot; raft cannot undo a snapshot once it accepts it. done
// is called once, from here or from Pass: with nil when the snapshot is installed and durable, or with
// ErrNoGroup, ErrBusy or ErrUnwanted. The Stepper owns the stage until then.
func (s *Stepper) Install(st *Stage, done func(error)) {
	h := st.Head()
	g := s.groups[h.Group]
	switch {
	case g == nil || h.To != g.state.Replica || g.nodes[h.From] == "" || h.From == h.To || !st.complete:
		done(ErrNoGroup)
		return
	case g.install != nil:
		done(ErrBusy)
		return
	}
	if !s.comparePosition(g, leadership{h.From, h.Term}, position{index: h.Index, term: h.IndexTerm}) || s.refusesSnapshot(g) {
		done(ErrUnwanted)
		return
	}
	g.install = &pendingInstall{stage: st, done: done}
	_ = g.rn.Step(h.Message()) // raft rejects silently: see checkInstall
	s.markActive(g)
}

// Arrive returns the consumer of an incoming snapshot. The consumer is bound to this replica id, since the
// replica may be replaced during the transfer. Errors: ErrNoGroup, or ErrUnwanted if the replica accepts
// no snapshots.
func (s *Stepper) Arrive(group, replica uint64) (SnapshotSink, error) {
	switch g := s.groups[group]; {
	case g == nil || g.state.Replica != replica:
		return nil, ErrNoGroup
	case g.arrive == nil || s.refusesSnapshot(g):
		return nil, ErrUnwanted
	default:
		return g.arrive(), nil
	}
}

// checkInstall fails the pending install if this Ready has no snapshot: raft accepts one immediately or never.
func (g *group) checkInstall(appendMsg *pb.Message) {
	if g.install != nil && raft.IsEmptySnap(appendMsg.GetSnapshot()) {
		g.install.done(ErrUnwanted)
		g.install = nil
	}
}

// ingest atomically installs the snapshot and the hard state of m. The vote in m is newer than the
// snapshot, and a stored commit index below the applied index makes raft panic at every start.
func (s *Stepper) ingest(g *group, m *pb.Message) error {
	if g.install == nil {
		return fmt.Errorf("group %d: raft accepted a snapshot that is not staged", g.id)
	}
	meta := m.GetSnapshot().GetMetadata()
	a := raftlog.Applied{Index: meta.GetIndex(), Term: meta.GetTerm(), Conf: meta.GetConfState()}
	h := g.log.Hard()
	if m.Term != nil {
		h = raftlog.HardState{Term: m.GetTerm(), Vote: m.GetVote(), Commit: m.GetCommit()}
	}
	h.Commit = max(h.Commit, a.Index)
	stored := h
	if defects.On(s.o.Defect == VoteNotInIngest) {
		stored.Vote = raft.None
	}
	s.activity.begin(Writing, 0, s.o.Clock())
	err := g.install.stage.ingest(a, stored)
	s.activity.end()
	if err != nil {
		return fmt.Errorf("group %d: install a snapshot: %w", g.id, err)
	}
	g.log.Restore(a, h)
	machine, err := g.install.stage.arriving.Machine()
	if err != nil {
		return fmt.Errorf("group %d: load the state of a snapshot: %w", g.id, err)
	}
	g.machine = machine
	g.replicatedIndex = 0
	g.gauge.Commit.Store(h.Commit)
	g.gauge.Applied.Store(a.Index)
	g.gauge.Advanced.Fire()
	g.gauge.Whole.Store(true)
	g.gauge.Moved.Store(int64(s.o.Clock())) // not the start of the pass: an ingest is slow
	g.install.done(nil)
	g.install = nil
	return nil
}

// sendSnapshot passes raft's MsgSnap to the Shipper. Raft pauses the follower until ReportSnapshot.
func (s *Stepper) sendSnapshot(g *group, m *pb.Message) {
	to := m.GetTo()
	node := g.nodes[m.GetTo()]
	if node == "" || s.o.Shipper == nil || s.withholdsSnapshot(g, to) {
		g.rn.ReportSnapshot(to, raft.SnapshotFailure)
		s.markActive(g)
		return
	}
	s.sendTermStarts(g, to, m.GetTerm())
	s.o.Shipper.Ship(Shipment{Group: g.id, From: g.state.Replica, To: to, Term: m.GetTerm(), Node: node})
}

// ReportSnapshot reports the result of a shipment to raft.
func (s *Stepper) ReportSnapshot(sh Shipment, taken bool) {
	g := s.groups[sh.Group]
	if g == nil || !g.ownsShipment(sh) {
		return // raft's progress was reset with the term
	}
	status := raft.SnapshotFailure
	if taken {
		status = raft.SnapshotFinish
		delete(g.backoffs, sh.To)
	} else {
		delete(g.catchUps, sh.To)
	}
	g.rn.ReportSnapshot(sh.To, status)
	s.markActive(g)
}
