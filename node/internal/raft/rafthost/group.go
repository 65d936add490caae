package rafthost

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/kit/defects"
)

// proposal is a pending entry. It moves from group.queued to group.appended, and ends when applied.
type proposal struct {
	id   [16]byte
	data []byte
	done func(answer any, err error)
	// condition, if set, is evaluated on the state to which the entry will be applied: see ProposeIf.
	condition func() error
}

// readWait is a set of reads that one read index answers.
type readWait struct {
	seq   uint64
	index uint64 // 0 until raft has confirmed it
	done  []func(error)
}

// transfer is a hand-over in progress.
type transfer struct {
	to   uint64
	done func(error)
}

// group is this node's replica of a raft group. Only the Stepper's goroutine uses it. The invariants hold between
// passes; the tests check them after each one.
type group struct {
	id uint64
	// Invariant: log.Start() <= log.Applied().Index <= log.Hard().Commit <= log.Last().
	log     *raftlog.Log
	rn      *raft.RawNode
	machine Machine
	arrive  func() SnapshotSink
	frees   func(data []byte) bool // GroupOptions.Frees
	gauge   *Gauge
	nodes   map[uint64]string // node of each replica id
	state   State             // as of the last call of observe; raft may be ahead

	// A proposal is in queued or in appended, never in both, and its done is called once. A queued one can still
	// be refused. An appended one ends only with its answer or deposedErr, because another leader may commit it.
	//
	// Invariant: queuedBytes is the size of the data in queued, and at most maxQueued unless it is one proposal.
	// Invariant: appended is empty unless state.Leads.
	queued      []proposal // not yet proposed to raft
	queuedBytes int
	appended    map[[16]byte][]proposal // accepted by raft, not yet applied
	deposedErr  error                   // result of appended proposals when the leadership ends

	// Invariant: reads is empty unless state.Owns, and its sequence numbers ascend up to readSeq.
	newReads []func(error) // not yet given to raft
	reads    []readWait    // given to raft, in order
	readSeq  uint64        // sequence number of the latest readWait

	// No proposal leaves queued during a hand-over or a configuration change.
	//
	// Invariant: transfer and conf are nil unless state.Leads.
	transfer *transfer   // nil unless a hand-over is in progress
	conf     *confChange // nil unless a configuration change is pending

	applyState

	lastAppended uint64 // index of the last entry that raft handed out for writing
	// settleAfter is, on a leader, the last index appended before it applied its configuration or began
	// its term. Applying any later entry settles the configuration.
	settleAfter uint64
	// lastConfIndex is an upper bound on the index of any configuration change in the log.
	lastConfIndex uint64
	lastDelete    uint64          // index of the last delete appended in this run
	install       *pendingInstall // a staged snapshot, from Install to the next pass

	replicatedIndex uint64 // all replicas are known to have the entries up to this index
	announcesLeft   int    // remaining announcements of replicatedIndex
	// truncateTo is the index up to which the next pass truncates; 0: no truncation.
	//
	// Invariant: truncateTo <= log.Applied().Index. A restart could not replay the entries otherwise.
	truncateTo  uint64
	lastScanned uint64 // last index at the previous scan; unchanged means an idle log
	logListed   bool   // see Stepper.logs

	// Invariant: catchUps and backoffs are empty unless state.Leads.
	catchUps map[uint64]*catchUp // by replica id
	backoffs map[uint64]backoff  // the replicas that had no room for a snapshot

	// Time and term of the last entry stamped here, from which Entry.Elapsed is measured.
	stamped     time.Duration
	stampedTerm uint64

	vital        bool // GroupOptions.Vital
	neverQuiesce bool // GroupOptions.NeverQuiesce
	quiesceState
	heartbeatState
	announceState
	deferredState
	followerReads
	divergenceState
	campaign campaignState
	dirty    bool // see Stepper.dirty
	defect   Defect
}

// createGroup writes the initial state of a new replica.
func createGroup(o Options, g GroupOptions, sync func(*store.Batch) error) error {
	b := o.DB.NewBatch()
	if err := raftlog.Create(b, g.Group, g.Replica, g.Voters); err != nil {
		return errors.Join(err, b.Close())
	}
	if g.First != nil {
		g.First(b)
	}
	return sync(b)
}

func openGroup(o Options, cache *raftlog.Cache, g GroupOptions, sync func(*store.Batch) error) (*group, error) {
	log, err := raftlog.Open(o.DB, g.Group, cache)
	if errors.Is(err, raftlog.ErrNoReplica) {
		if err = createGroup(o, g, sync); err != nil {
			return nil, err
		}
		log, err = raftlog.Open(o.DB, g.Group, cache)
	}
	if err != nil {
		return nil, err
	}
	if log.Replica() != g.Replica {
		return nil, fmt.Errorf("group %d: the disk holds replica %d, the cluster expects %d here", g.Group, log.Replica(), g.Replica)
	}
	rn, err := raft.NewRawNode(&raft.Config{
		ID:                        g.Replica,
		ElectionTick:              o.ElectionTicks,
		HeartbeatTick:             1,
		Storage:                   log,
		Applied:                   log.Applied().Index,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMessage,
		MaxCommittedSizePerReady:  maxCommitted,
		MaxUncommittedEntriesSize: maxUncommitted,
		MaxInflightMsgs:           maxInflightN,
		MaxInflightBytes:          maxInflight,
		CheckQuorum:               true,
		PreVote:                   true,
		Logger:                    raftLogger{group: g.Group},
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
	})
	if err != nil {
		return nil, fmt.Errorf("group %d: start raft: %w", g.Group, err)
	}
	gauge := g.Gauge
	if gauge == nil {
		gauge = &Gauge{}
	}
	gauge.Commit.Store(log.Hard().Commit)
	gauge.Applied.Store(log.Applied().Index)
	if g.Frees == nil {
		g.Frees = func([]byte) bool { return false }
	}
	lostAs := ErrUnknown
	if defects.On(o.Defect == StaleAppended) {
		lostAs = ErrNotLeader
	}
	return &group{
		id: g.Group, log: log, rn: rn, machine: g.Machine, arrive: g.Arrive, frees: g.Frees, gauge: gauge, nodes: g.Nodes,
		state:    State{Replica: g.Replica, Term: log.Hard().Term},
		appended: map[[16]byte][]proposal{}, deposedErr: lostAs,
		neverQuiesce: g.NeverQuiesce, vital: g.Vital, defect: o.Defect, lastConfIndex: log.Last(),
		divergenceState: divergenceState{lastAtOpen: log.Last()},
	}, nil
}

// propose passes the queued proposals to raft as one message. They stay queued during a hand-over, when
// raft would drop them, during a configuration change, and while a catch-up throttles writes.
func (g *group) propose(now time.Duration) {
	switch {
	case len(g.queued) == 0 || g.transfer != nil:
		return
	case !g.state.Leads:
		g.refuseQueued(ErrNotLeader)
		return
	case g.confChanging() || g.throttled():
		return
	}
	count, size := g.proposable()
	if count == 0 {
		return
	}
	at := g.stamped
	entries := make([]*pb.Entry, count)
	for i := range entries {
		ms := uint64(0)
		if i == 0 && g.state.Term != g.stampedTerm {
			at = now
		} else {
			whole := (now - at).Truncate(time.Millisecond)
			ms = uint64(whole / time.Millisecond)
			at += whole
		}
		entries[i] = &pb.Entry{Data: stamp(ms, g.queued[i].data)}
	}
	m := &pb.Message{Type: pb.MsgProp.Enum(), From: &g.state.Replica, Entries: entries}
	if err := g.rn.Step(m); err != nil {
		// Either the leader was just deposed, and ready will refuse the queue, or raft has reached
		// maxUncommitted, and the proposals wait while maxQueued applies back-pressure.
		return
	}
	g.spendCredit(size)
	g.writers.BeginRound()
	g.stamped = at
	g.stampedTerm = g.state.Term
	for _, p := range g.queued[:count] {
		g.appended[p.id] = append(g.appended[p.id], p)
	}
	g.queued = slices.Delete(g.queued, 0, count)
	g.queuedBytes = g.queuedBytes - size
	if len(g.queued) == 0 {
		g.queued = nil // an idle group keeps no memory
	}
}

// stamp puts the header in front of an entry's data.
func stamp(ms uint64, data []byte) []byte {
	b := make([]byte, 0, 1+binary.MaxVarintLen64+len(data))
	b = append(b, entryHeader)
	b = binary.AppendUvarint(b, ms)
	return append(b, data...)
}

// Unstamp splits the data of a log entry into the time since the previous entry and the proposed data.
func Unstamp(b []byte) (elapsed time.Duration, data []byte, err error) {
	r := wire.NewReader(b)
	if v := r.Byte("version of an entry"); r.Err() == nil && v != entryHeader {
		return 0, nil, fmt.Errorf("entry of version %d: this node reads version %d", v, entryHeader)
	}
	ms := r.Uvarint("elapsed time of an entry")
	return time.Duration(ms) * time.Millisecond, r.Rest(), r.Err()
}

// read requests one read index for all new reads. It waits until the leader has applied an entry of its
// term: a single voter would otherwise answer with a commit index that a crash has set back.
func (g *group) read() {
	switch {
	case len(g.newReads) == 0:
		return
	case !g.state.Leads:
		refuse(g.newReads, ErrNotLeader)
		g.newReads = nil
		return
	case !g.state.Owns:
		return
	}
	g.readSeq++
	g.reads = append(g.reads, readWait{seq: g.readSeq, done: g.newReads})
	g.newReads = nil
	g.rn.ReadIndex(binary.BigEndian.AppendUint64(nil, g.readSeq))
}

func (g *group) confirmReads(states []raft.ReadState) {
	for _, s := range states {
		seq := binary.BigEndian.Uint64(s.RequestCtx)
		for i := range g.reads {
			if g.reads[i].seq == seq {
				g.reads[i].index = s.Index
			}
		}
	}
}

// releaseReads answers the reads whose index is applied here.
func (g *group) releaseReads() {
	n := 0
	for n < len(g.reads) && g.reads[n].index != 0 && g.reads[n].index <= g.log.Applied().Index {
		for _, done := range g.reads[n].done {
			done(nil)
		}
		n++
	}
	g.reads = g.reads[n:]
}

func refuse(reads []func(error), err error) {
	for _, done := range reads {
		done(err)
	}
}

func (g *group) refuseQueued(err error) {
	for _, p := range g.queued {
		p.done(nil, err)
	}
	g.queued = nil
	g.queuedBytes = 0
}

// failPending ends all requests that depend on this replica's leadership. Appended proposals get the error
// appendedErr, because another leader may still commit them.
func (g *group) failPending(appendedErr error) {
	g.refuseQueued(ErrNotLeader)
	for _, id := range slices.SortedFunc(maps.Keys(g.appended), func(a, b [16]byte) int { return bytes.Compare(a[:], b[:]) }) {
		for _, p := range g.appended[id] {
			p.done(nil, appendedErr)
		}
	}
	clear(g.appended)
	for _, r := range g.reads {
		refuse(r.done, ErrNotLeader)
	}
	refuse(g.newReads, ErrNotLeader)
	g.reads = nil
	g.newReads = nil
	if g.transfer != nil {
		g.transfer.done(nil)
		g.transfer = nil
	}
	g.catchUps = nil
	g.backoffs = nil
	g.abortConf()
}

// stop fails all pending requests when the replica is removed or its host stops.
func (g *group) stop() {
	g.dropUnapplied()
	g.failPending(ErrUnknown)
	g.failFollowerReads()
	if g.install != nil {
		g.install.done(ErrNoGroup)
		g.install = nil
	}
}

// startTransfer begins a hand-over. Raft aborts it after an election timeout, which checkTransfer detects.
func (g *group) startTransfer(t *transfer) {
	switch {
	case !g.state.Leads:
		t.done(ErrNotLeader)
		return
	case g.transfer != nil:
		t.done(ErrBusy)
		return
	}
	g.rn.TransferLeader(t.to)
	if g.rn.BasicStatus().LeadTransferee != t.to {
		t.done(ErrTransfer) // the target is not a voter, or is this replica
		return
	}
	g.transfer = t
}

func (g *group) checkTransfer() {
	if g.transfer != nil && g.rn.BasicStatus().LeadTransferee == raft.None {
		g.transfer.done(ErrTransfer)
		g.transfer = nil
	}
}

// observe updates g.state from raft, fails the requests of a lost leadership, and reports whether the
// state changed.
func (g *group) observe(soft *raft.SoftState, term uint64) bool {
	was := g.state
	g.state.Term = term
	if soft != nil {
		g.state.Lead = soft.Lead
		g.state.Leads = soft.RaftState == raft.StateLeader
	}
	g.state.Owns = g.state.Leads && g.log.Applied().Term == term
	if !was.Leads {
		clear(g.silent)
	}
	if g.state.Leads && (!was.Leads || term != was.Term) {
		g.settleAfter = g.lastAppended - 1 // the term's first entry already carries the current commit index
	}
	if was.Leads && (!g.state.Leads || term != was.Term) {
		g.failPending(g.deposedErr)
	}
	return g.state != was
}

func (g *group) progress() Progress {
	st := g.rn.BasicStatus()
	last, _ := g.log.LastIndex() // never fails
	p := Progress{State: g.state, Commit: st.GetCommit(), Applied: g.log.Applied().Index, Last: last, Conf: g.configuration()}
	if g.state.Leads {
		g.rn.WithProgress(func(id uint64, typ raft.ProgressType, pr tracker.Progress) {
			if id != g.state.Replica {
				p.Peers = append(p.Peers, Peer{
					Replica: id, Node: g.nodes[id], Voter: typ == raft.ProgressTypePeer,
					Match: pr.Match, Active: pr.RecentActive, Lacks: max(g.log.SizeAfter(pr.Match)-g.log.SizeAfter(p.Commit), 0),
				})
			}
		})
	}
	return p
}

// takeProposals removes an entry's proposals, and returns a function that delivers their answer. A
// proposal with the same id and different data is another entry, with its own answer.
func (g *group) takeProposals(id [16]byte, data []byte, answer any) func() {
	var mine, others []proposal
	for _, p := range g.appended[id] {
		if bytes.Equal(p.data, data) {
			mine = append(mine, p)
		} else {
			others = append(others, p)
		}
	}
	g.appended[id] = others
	if others == nil {
		delete(g.appended, id)
	}
	return func() {
		for _, p := range mine {
			p.done(answer, nil)
		}
	}
}

func (g *group) reconfigure(e *pb.Entry) (*pb.ConfState, error) {
	var cc pb.ConfChangeI
	var err error
	if e.GetType() == pb.EntryConfChange {
		v1 := &pb.ConfChange{}
		cc, err = v1, proto.Unmarshal(e.GetData(), v1)
	} else {
		v2 := &pb.ConfChangeV2{}
		cc, err = v2, proto.Unmarshal(e.GetData(), v2)
		if defects.On(g.defect == VotersAtOnce) && err == nil && len(v2.GetChanges()) > 1 {
			var conf *pb.ConfState
			for _, one := range v2.GetChanges() {
				conf = g.rn.ApplyConfChange(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{one}})
			}
			return conf, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("group %d: configuration change %d: %w", g.id, e.GetIndex(), err)
	}
	return g.rn.ApplyConfChange(cc), nil
}

// proposable returns the number and size of the queued proposals that may go to raft now, and refuses those at the
// head whose condition fails.
//
// A condition is evaluated only while the leader has applied its whole log. Its entry then directly follows the state
// that it saw, so the replicas need not evaluate it again.
func (g *group) proposable() (count, size int) {
	for len(g.queued) > 0 && g.queued[0].condition != nil {
		if !g.state.Owns || g.log.Applied().Index != g.log.Last() {
			return 0, 0
		}
		p := g.queued[0]
		err := p.condition()
		if err == nil {
			break
		}
		g.queued = slices.Delete(g.queued, 0, 1)
		g.queuedBytes = g.queuedBytes - len(p.data)
		p.done(nil, err)
	}
	for ; count < len(g.queued) && (count == 0 || g.queued[count].condition == nil); count++ {
		size += len(g.queued[count].data)
	}
	return count, size
}
