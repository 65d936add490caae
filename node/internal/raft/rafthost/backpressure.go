package rafthost

import (
	"encoding/binary"
	"math"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// backpressure holds the conditions under which a node refuses new entries. Entries already in the log are
// still committed, and hard states are written.
type backpressure struct {
	slowDisk  bool            // the database is behind with flushes or compactions
	diskFull  bool            // the disk is nearly full
	fullPeers map[string]bool // the peers whose disks are nearly full
	backlog   int             // bytes of rows accepted for a quorum's sake since the disk filled; at most maxBacklog

	allowed      map[uint64]int // bytes of the entries that each group has added since the disk became slow
	allowedTotal int
}

// While the database is behind, a group may still add a few small entries. One table's flood of large writes thus
// refuses neither the writes nor the renewals of a modest one.
const (
	allowedEntry = 4 << 10
	allowedGroup = 64 << 10
	allowedNode  = 4 << 20
)

// allows reports whether the state of the database lets a group add an entry of a size, and counts the entry if so.
func (p *backpressure) allows(group uint64, size int) bool {
	if !p.slowDisk {
		return true
	}
	if size > allowedEntry || p.allowed[group]+size > allowedGroup || p.allowedTotal+size > allowedNode {
		return false
	}
	if p.allowed == nil {
		p.allowed = map[uint64]int{}
	}
	p.allowed[group] += size
	p.allowedTotal += size
	return true
}

// maxDiskWait is the longest time after its commit for which a leader's entry waits for the database, because the
// group's reads and renewals wait with the entry. A follower needs no limit: its reads go to the leader.
const maxDiskWait = 4 * time.Second

// waitsForDisk reports whether a group's large apply batch waits until the database has caught up. Such a batch can add two
// memtables to the backlog, which would stop the passes of all groups.
func (s *Stepper) waitsForDisk(g *group) bool {
	if !s.pressure.slowDisk || g.vital || g.application == nil {
		return false
	}
	if g.state.Leads && s.now-g.unapplied[0].at >= maxDiskWait {
		return false
	}
	batch := g.application.batch
	return batch.Len() >= largeBatch || batch.HasRuns()
}

// maxBacklog limits the bytes of rows that a full disk accepts beyond Options.Spare, because a quorum may wait for them.
const maxBacklog = 16 << 20

// refuses reports whether a message must be dropped. It may shorten an append instead.
func (s *Stepper) refuses(g *group, m *pb.Message) bool {
	if g.vital || (!s.pressure.diskFull && !s.pressure.slowDisk && !g.lags(s.now)) {
		return false
	}
	switch m.GetType() { //nolint:exhaustive // the others carry no entries
	case pb.MsgTimeoutNow:
		return s.pressure.diskFull
	case pb.MsgApp:
		entries := m.GetEntries()
		n := s.admit(g, m)
		m.Entries = entries[:n]
		return n == 0 && len(entries) > 0 // an emptied append would be acknowledged and resent at once
	}
	return false
}

// admit returns how many leading entries of an append are accepted; the leader sees a shorter append. Entries
// without a command cost nothing. A full disk also takes deletes, and the rows that precede an entry that it needs:
// those up to the leader's required index, and those of older terms, which precede the leader's first entry.
func (s *Stepper) admit(g *group, m *pb.Message) int {
	p := &s.pressure
	required, _ := binary.Uvarint(m.GetContext()) // 0 from a leader that sends none
	for i, e := range m.GetEntries() {
		data := command(e)
		size := len(e.GetData())
		older := e.GetTerm() < m.GetTerm()
		needed := e.GetIndex() <= required
		switch {
		case len(data) == 0:
		case g.lags(s.now) || !p.allows(g.id, size):
			return i
		case !p.diskFull, g.frees(data):
		case e.GetIndex() <= g.log.Last(): // already stored, or overwrites an entry
		case needed && s.o.Spare(size):
		case (older || (needed && e.GetIndex() > m.GetCommit())) && (p.backlog == 0 || p.backlog+size <= maxBacklog):
			p.backlog += size
		default:
			return i
		}
	}
	return len(m.GetEntries())
}

// command returns the data that was proposed for an entry, which is empty in raft's own entries.
func command(e *pb.Entry) []byte {
	if e.GetType() != pb.EntryNormal || len(e.GetData()) == 0 {
		return nil
	}
	_, data, err := Unstamp(e.GetData())
	if err != nil {
		return e.GetData() // applying it reports the error
	}
	return data
}

// noteDeletes records the last delete among appended entries.
func (g *group) noteDeletes(entries []*pb.Entry) {
	for _, e := range entries {
		if data := command(e); len(data) > 0 && g.frees(data) {
			g.lastDelete = e.GetIndex()
		}
	}
}

// requiredIndex returns, on a leader, the index up to which followers with full disks need the log. Deletes and
// configuration changes are the ways out of a full disk, so no row may block them. If the voters with space are no
// quorum, the whole log is needed: the owner then admits no more rows, and those in flight must end.
func (s *Stepper) requiredIndex(g *group) uint64 {
	hasSpace := func(id uint64) bool {
		if id == g.state.Replica {
			return !s.pressure.diskFull
		}
		// Writes wait for an absent node with space. An election does not, because reads wait with it.
		return !s.pressure.fullPeers[g.nodes[id]] && (g.state.Owns || !s.peers.isDown(g.nodes[id]))
	}
	if !g.quorum(hasSpace) {
		return math.MaxUint64
	}
	return max(g.lastDelete, g.lastConfIndex) // the latter covers the log of an earlier run
}

// addRequiredIndex adds the required index to an append for a full disk. It uses the field Context, which raft
// ignores in appends.
func (s *Stepper) addRequiredIndex(g *group, m *pb.Message) {
	if m.GetType() == pb.MsgApp && s.pressure.fullPeers[g.nodes[m.GetTo()]] {
		m.Context = binary.AppendUvarint(nil, s.requiredIndex(g))
	}
}

// SetDiskFull sets whether the disk is nearly full. Except in vital groups, the node then refuses rows and
// hand-overs, and leaves elections to other voters.
func (s *Stepper) SetDiskFull(full bool) {
	s.pressure.diskFull = full
	if !full {
		s.pressure.backlog = 0
	}
}

// SetFullPeers sets the peers whose disks are nearly full.
func (s *Stepper) SetFullPeers(nodes map[string]bool) { s.pressure.fullPeers = nodes }

// Slow sets whether the database is overloaded. Meanwhile the node drops most appends, which leaders resend,
// and large apply batches wait.
func (s *Stepper) Slow(slow bool) {
	s.pressure.slowDisk = slow
	if !slow {
		s.pressure.allowed = nil
		s.pressure.allowedTotal = 0
	}
}

// refusesProposal reports whether a group refuses a proposal of a size because the disk is slow. Vital groups are
// exempt, since everything depends on leases.
func (s *Stepper) refusesProposal(group uint64, size int) bool {
	g := s.groups[group]
	return (g == nil || !g.vital) && !s.pressure.allows(group, size)
}

// SetDiskFull is Stepper.SetDiskFull.
func (h *Host) SetDiskFull(full bool) {
	h.notify(func(s *Stepper) { s.SetDiskFull(full) })
}

// SetFullPeers is Stepper.SetFullPeers.
func (h *Host) SetFullPeers(nodes map[string]bool) {
	h.notify(func(s *Stepper) { s.SetFullPeers(nodes) })
}

// yieldsElection reports whether a vote request is dropped because this disk is full and another live
// voter has space. The replica still votes. Every voter campaigns within two election timeouts; if none
// has won by then, this replica campaigns too, since it may have the only complete log.
func (s *Stepper) yieldsElection(g *group, m *pb.Message) bool {
	if !s.pressure.diskFull || g.vital || (m.GetType() != pb.MsgVote && m.GetType() != pb.MsgPreVote) || g.campaign.leaderless >= 2*s.o.ElectionTicks {
		return false
	}
	for _, id := range g.log.Applied().Conf.GetVoters() {
		if node := g.nodes[id]; id != g.state.Replica && s.peers.isUp(node) && !s.pressure.fullPeers[node] {
			return true
		}
	}
	return false
}
