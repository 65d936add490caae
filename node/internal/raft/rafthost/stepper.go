package rafthost

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/kit/defects"
)

// Stepper runs the groups of a node without starting a goroutine. Its methods queue work, and Pass
// performs it. It is not safe for concurrent use.
type Stepper struct {
	o      Options
	cache  *raftlog.Cache
	groups map[uint64]*group
	list   []*group // the same groups in order of addition, for deterministic iteration

	// dirty holds the groups with work for the next pass.
	//
	// Invariant: a group is in it, once, exactly if its field dirty is set.
	dirty []*group
	// campaigns holds the groups that campaign ahead of raft's timeout, and removed ones until RunCampaigns.
	//
	// Invariant: an open group is in it, once, exactly if its campaign.active is set.
	campaigns []*group
	// logs holds the groups that truncateLogs scans, so that idle groups cost it nothing.
	//
	// Invariant: a group is in it, once, exactly if its field logListed is set. It is set if needsLogScan holds.
	logs []*group
	// deferred holds the groups with work for RunDeferred, and removed ones until then.
	//
	// Invariant: an open group is in it, once, exactly if its field deferred is set.
	deferred []*group

	ticking  tickList
	peers    peerLiveness
	pressure backpressure
	out      batcher
	turn     turn
	spare    *coroutine // for the next application of entries; nil: none
	activity activity

	overloaded bool // see SetOverloaded

	// retired has the groups whose replicas have diverged, or were removed after that. They stay closed, with their data.
	retired     map[uint64]bool
	unreported  []Divergence // for Options.Diverged, in the next pass
	onlyFollows bool         // see stopLeading

	// pass is the number of the last synced batch, and continues across restarts. Votes and acknowledgements
	// carry it, so that peers detect a disk that has lost them.
	//
	// Invariant: the database has this number. It is raised only after the sync has succeeded.
	pass uint64

	ticks    int           // calls of Tick so far
	now      time.Duration // start of the current pass, on the node's monotonic clock
	logBytes int64         // size of all logs at the last truncation scan
}

// NewStepper returns a Stepper without groups.
func NewStepper(o Options) (*Stepper, error) {
	if o.ElectionTicks == 0 {
		o.ElectionTicks = 10
	}
	if o.Stagger == 0 {
		o.Stagger = 50 * time.Millisecond
	}
	if o.Prefer == nil {
		o.Prefer = func(uint64, string) uint64 { return 0 }
	}
	if o.LogCache == 0 {
		o.LogCache = 64 << 20
	}
	if o.LogBytes == 0 {
		o.LogBytes = 64 << 20
	}
	if o.NodeLogBytes == 0 {
		o.NodeLogBytes = 1 << 30
	}
	if o.PassRows == 0 {
		o.PassRows = passRows
	}
	if o.Memo == nil {
		o.Memo = func(*store.Batch) {}
	}
	if o.Spare == nil {
		o.Spare = func(int) bool { return false }
	}
	if o.Events == nil {
		o.Events = func(Event) {}
	}
	if o.Diverged == nil {
		o.Diverged = failOnDivergence
	}
	s := &Stepper{
		o: o, cache: raftlog.NewCache(o.LogCache), groups: map[uint64]*group{}, retired: map[uint64]bool{},
		peers: peerLiveness{nodes: map[string]peerState{}},
		out:   batcher{sender: o.Sender, batches: map[string][]byte{}},
	}
	if o.Clock == nil {
		s.o.Clock = func() time.Duration { return s.now }
	}
	var err error
	s.pass, err = o.DB.LastPass()
	return s, err
}

// Synced returns the number of the last synced batch.
func (s *Stepper) Synced() uint64 { return s.pass }

// Add opens a group's replica, and creates it if the disk has none. A retired group stays closed.
func (s *Stepper) Add(o GroupOptions) error {
	if s.retired[o.Group] {
		return nil
	}
	if s.groups[o.Group] != nil {
		return fmt.Errorf("group %d is open already", o.Group)
	}
	dead, err := s.tombstone(o.Group)
	if err != nil {
		return err
	}
	if o.Replica <= dead {
		return fmt.Errorf("group %d: replica %d was removed from this disk and cannot come back", o.Group, o.Replica)
	}
	g, err := openGroup(s.o, s.cache, o, s.sync)
	if err != nil {
		return err
	}
	g.gauge.Whole.Store(g.log.Whole())
	s.groups[o.Group] = g
	s.list = append(s.list, g)
	s.markActive(g)
	s.o.Events(Event{Group: g.id, State: g.state}) // publish the stored term
	return nil
}

// Remove deletes a group's replica from the disk, open or not. A tombstone prevents the reuse of its id. After a
// divergence, the replica is only closed.
func (s *Stepper) Remove(id uint64) error {
	if s.keepsAllData() {
		s.retired[id] = true
		if g := s.groups[id]; g != nil {
			s.close(g)
			s.o.Events(Event{Group: id, Was: g.state})
		}
		return nil
	}

	replica, err := raftlog.Replica(s.o.DB, id)
	if errors.Is(err, raftlog.ErrNoReplica) {
		return ErrNoGroup
	}
	if err != nil {
		return err
	}
	b := s.o.DB.NewBatch()
	b.Set(store.TombKey(id), wire.AppendUvarint(nil, replica))
	b.DeleteRange(store.GroupRange(id))
	if err := s.sync(b); err != nil {
		return err
	}
	s.o.DB.Reclaim(store.GroupRange(id))
	g := s.groups[id]
	if g == nil {
		return nil
	}
	s.close(g)
	s.o.Events(Event{Group: id, Was: g.state})
	return nil
}

// close ends all work of a replica, and forgets it.
func (s *Stepper) close(g *group) {
	g.stop()
	g.log.Close()
	delete(s.groups, g.id)
	s.list = slices.DeleteFunc(s.list, func(o *group) bool { return o == g })
	s.dirty = slices.DeleteFunc(s.dirty, func(o *group) bool { return o == g })
	s.logs = slices.DeleteFunc(s.logs, func(o *group) bool { return o == g })
	s.ticking.remove(g)
}

func (s *Stepper) tombstone(group uint64) (uint64, error) {
	v, found, err := s.o.DB.Get(store.TombKey(group))
	if err != nil || !found {
		return 0, err
	}
	r := wire.NewReader(v)
	dead := r.Uvarint("tombstone")
	return dead, r.Done()
}

// Deliver handles a batch of raft messages from the given start of a node. It drops batches of an earlier
// start, and of a node that is considered down: replicas that have forgotten that leader would follow it
// again. A malformed batch is an error; the messages before the damage take effect.
func (s *Stepper) Deliver(from string, start uint64, batch []byte) error {
	if s.peers.isStale(from, start) && !defects.On(s.o.Defect == DeadFrames) {
		return nil
	}
	return raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) { s.Receive(from, m) })
}

// Receive handles a raft message from another node. It drops stale messages: those for an unknown group or
// replica, and those from a node that does not hold the sending replica.
func (s *Stepper) Receive(from string, m raftwire.RaftMessage) {
	g := s.groups[m.Group]
	if g == nil || m.GetTo() != g.state.Replica || g.nodes[m.GetFrom()] != from || m.GetFrom() == g.state.Replica {
		return
	}
	switch m.GetType() {
	case pb.MsgApp, pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgPreVote, pb.MsgPreVoteResp,
		pb.MsgHeartbeat, pb.MsgHeartbeatResp:
		if !s.compareLogs(g, m.Message) {
			return
		}
		if m.GetType() == pb.MsgPreVote {
			s.deferPreVote(g, m.Message)
		}
	case pb.MsgTimeoutNow:
		if !s.acceptsTimeoutNow(g, m.Message) {
			return
		}
	case raftwire.MsgTruncate:
		g.handleTruncation(m.Message)
		return
	case raftwire.MsgReadQuestion:
		s.handleQuestion(g, m.Message)
		return
	case raftwire.MsgReadAnswer:
		s.handleAnswer(g, m.Message)
		return
	case raftwire.MsgCommit:
		s.handleCommit(g, m.Message)
		return
	case raftwire.MsgPosition:
		s.comparePosition(g, leadership{m.GetFrom(), m.GetTerm()}, position{m.GetIndex(), m.GetLogTerm(), m.GetVote()})
		return
	default:
		return // nothing else travels between nodes
	}
	if s.refuses(g, m.Message) {
		return
	}
	if m.GroupHeartbeat != nil {
		s.handleCoalesced(g, m)
		return
	}
	if m.GetType() == pb.MsgHeartbeat {
		g.dropResponse = false // a heartbeat that is not coalesced needs an immediate response
	}
	s.recordResponse(g, m.Message)
	// Step fails only for a response from a removed replica.
	_ = g.rn.Step(m.Message)
	g.takeCommitHint(m.Message)
	s.markActive(g)
}

// Propose queues data as an entry of a group. done is called once, from Pass or
// from here: with the machine's answer, or with one of ErrNoGroup, ErrNotLeader
// and ErrBusy (nothing was done) or ErrUnknown.
func (s *Stepper) Propose(group uint64, id [16]byte, data []byte, done func(answer any, err error)) {
	s.ProposeIf(group, id, data, nil, done)
}

// ProposeIf is Propose with a condition, which may be nil. The condition is called from Pass once all earlier
// proposals are applied, and later ones wait meanwhile. If it returns an error, nothing is done and done gets that
// error.
func (s *Stepper) ProposeIf(group uint64, id [16]byte, data []byte, condition func() error, done func(answer any, err error)) {
	g := s.groups[group]
	if g == nil {
		done(nil, ErrNoGroup)
		return
	}
	if (g.queuedBytes > 0 && g.queuedBytes+len(data) > maxQueued) || (g.queuedBytes >= maxThrottled && g.throttled()) {
		done(nil, ErrBusy)
		return
	}
	g.queued = append(g.queued, proposal{id: id, data: data, done: done, condition: condition})
	g.queuedBytes += len(data)
	s.markActive(g)
}

// Read calls done once everything that any replica acknowledged before this call
// is applied here, or with ErrNoGroup or ErrNotLeader.
func (s *Stepper) Read(group uint64, done func(error)) {
	g := s.groups[group]
	if g == nil {
		done(ErrNoGroup)
		return
	}
	g.newReads = append(g.newReads, done)
	s.markActive(g)
}

// Transfer hands the group to another replica. done is called once it leads no
// longer, or with ErrNoGroup, ErrNotLeader, ErrBusy or ErrTransfer.
func (s *Stepper) Transfer(group, to uint64, done func(error)) {
	g := s.groups[group]
	if g == nil {
		done(ErrNoGroup)
		return
	}
	g.startTransfer(&transfer{to: to, done: done})
	s.markActive(g)
}

// Campaign starts an election for a group.
func (s *Stepper) Campaign(group uint64) {
	if g := s.groups[group]; g != nil {
		_ = g.rn.Campaign() // returns no error
		s.markActive(g)
	}
}

// Progress returns the status of a group's replica, or false if there is none.
func (s *Stepper) Progress(group uint64) (Progress, bool) {
	g := s.groups[group]
	if g == nil {
		return Progress{}, false
	}
	p := g.progress()
	s.setActive(g, p.Peers)
	return p, true
}

// Dirty reports whether Pass has anything to do.
func (s *Stepper) Dirty() bool { return len(s.dirty) > 0 || len(s.unreported) > 0 }

// Stop fails all pending requests. It must be called before the database is closed.
func (s *Stepper) Stop() {
	for _, g := range s.list {
		g.stop()
	}
	if s.spare != nil {
		s.spare.end()
		s.spare = nil
	}
}

// work is the work from one group's Ready.
type work struct {
	g           *group
	entries     []*pb.Entry   // committed
	appendMsg   *pb.Message   // entries, hard state and snapshot to write, or nil
	appendResps []*pb.Message // stepped or sent after the sync
	votes       []*pb.Message // vote requests, sent after the sync: see dispatch
}

// bytes returns the size of the work's entries.
func (w *work) bytes() int {
	n := 0
	for _, e := range w.entries {
		n += len(e.GetData())
	}
	for _, e := range w.appendMsg.GetEntries() {
		n += len(e.GetData())
	}
	return n
}

// Pass processes the dirty groups. It gives raft the proposals and reads, sends the messages that need no
// sync, applies and answers committed entries, writes one batch for all groups, and then sends the
// messages that promise durability. now is the node's monotonic clock. An error is fatal to the node.
func (s *Stepper) Pass(now time.Duration) error {
	if err := s.reportDivergences(); err != nil {
		return err
	}

	todo := s.dirty
	s.dirty = nil
	s.now = now
	works := make([]work, 0, len(todo))
	size := 0
	for i, g := range todo {
		if size >= maxPass {
			s.dirty = append(s.dirty, todo[i:]...) // left for the next pass
			break
		}
		g.dirty = false
		s.updateCatchUps(g)
		if !s.parksProposals(g) && !s.defersProposals(g) {
			g.propose(now)
		}
		g.proposeConf()
		s.askLeader(g)
		g.read()
		g.takeAnnounced()
		w := s.ready(g)
		size += w.bytes()
		works = append(works, w)
	}
	s.out.flush()
	if err := s.apply(works); err != nil {
		return err
	}
	if err := s.write(works); err != nil {
		return err
	}
	for _, w := range works {
		s.step(w.g, w.appendResps)
		s.step(w.g, w.votes)
	}
	s.out.flush()
	return nil
}

// ready collects the work in a group's Ready, and queues the messages that need no sync.
func (s *Stepper) ready(g *group) work {
	rd := g.rn.Ready()
	w := work{g: g}
	allQuiesced := false
	if g.ticked && g.state.Leads {
		g.quiescing, allQuiesced = s.mayQuiesce(g, &rd)
	}
	g.confirmReads(rd.ReadStates)
	term := g.state.Term
	for _, m := range rd.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			w.appendMsg = m
			w.appendResps = m.GetResponses()
			g.confAppended(m.GetEntries())
			g.noteDeletes(m.GetEntries())
			if m.Term != nil { // the message has a hard state
				term = m.GetTerm()
				g.gauge.Commit.Store(m.GetCommit())
			}
		case raft.LocalApplyThread:
			w.entries = m.GetEntries()
			g.noteTermStarts(w.entries)
			g.unapplied = append(g.unapplied, committed{w.entries, s.now})
		default:
			s.dispatch(g, m, &w)
		}
	}
	g.checkInstall(w.appendMsg)
	if !raft.IsEmptySnap(w.appendMsg.GetSnapshot()) {
		g.dropUnapplied() // the snapshot has their effects
	}
	if was := g.state; g.observe(rd.SoftState, term) {
		g.updateCurrent()
		s.o.Events(Event{Group: g.id, Was: was, State: g.state})
		if len(g.queued)+len(g.newReads) > 0 {
			s.markActive(g) // the new role decides the queued requests
		}
	}
	if g.finishConf(&rd) {
		s.markActive(g)
	}
	s.finishHeartbeats(g, &rd, allQuiesced)
	return w
}

// dispatch sends, drops or defers a message to another replica.
func (s *Stepper) dispatch(g *group, m *pb.Message, w *work) {
	switch {
	case m.GetType() == pb.MsgSnap:
		s.sendSnapshot(g, m)
	case s.withholdsCampaign(m) || s.yieldsElection(g, m) || s.coalesce(g, m):
	case m.GetType() == pb.MsgVote:
		// If an append and the campaign fall into one pass, the request advertises entries that are not
		// synced yet. After a crash that lost them, a new campaign in the same term would count votes
		// granted to the longer log.
		w.votes = append(w.votes, m)
	default:
		s.send(g, m)
	}
}

// write puts the entries and hard states of all groups into one batch, and syncs it if a response depends on it.
func (s *Stepper) write(works []work) error {
	b := s.o.DB.NewBatch()
	sync := false
	for _, w := range works {
		if err := s.writeGroup(b, w); err != nil {
			return errors.Join(err, b.Close())
		}
		w.g.markWhole(b)
		sync = sync || (w.appendMsg != nil && len(w.appendResps) > 0)
	}
	if b.Empty() {
		return b.Close()
	}
	s.o.Memo(b)
	if !sync || defects.On(s.o.Defect == AckBeforeSync) {
		return s.commit(b, false)
	}
	return s.sync(b)
}

// writeGroup adds one group's writes to b. A snapshot bypasses b: it is ingested immediately.
func (s *Stepper) writeGroup(b *store.Batch, w work) error {
	m := w.appendMsg
	arrives := m != nil && !raft.IsEmptySnap(m.GetSnapshot())
	if arrives {
		w.g.truncateTo = 0 // planned for the old log, and b is committed after the ingest
	}
	if err := w.g.writeTruncation(b, s.o.Defect); err != nil || m == nil {
		return err
	}
	if arrives {
		if defects.On(s.o.Defect == AckBeforeIngest) {
			s.step(w.g, w.appendResps[:len(w.appendResps)-1]) // all but raft's local response
			s.out.flush()
		}
		if err := s.ingest(w.g, m); err != nil {
			return err
		}
	}
	if m.Term != nil { // the message has a hard state, possibly of term 0
		w.g.log.SetHard(raftlog.HardState{Term: m.GetTerm(), Vote: s.vote(m), Commit: m.GetCommit()})
	}
	if err := w.g.log.Append(b, m.GetEntries()); err != nil {
		return err
	}
	w.g.log.WriteHard(b)
	return nil
}

// sync commits b durably with the next pass number. Peers remember the highest number they received, which
// exposes a disk that was rolled back.
func (s *Stepper) sync(b *store.Batch) error {
	// A batch of messages names the last sync before its first message. If one stayed open, for example with the answer
	// to a follower's read, the acknowledgements of this sync would join it and carry the former number.
	s.out.flush()

	b.SetPass(s.pass + 1)
	if err := s.commit(b, true); err != nil {
		return err
	}
	s.pass++
	return nil
}

func (s *Stepper) commit(b *store.Batch, sync bool) error {
	s.activity.begin(Writing, 0, s.o.Clock())
	defer s.activity.end()
	return b.Commit(sync)
}

func (s *Stepper) vote(m *pb.Message) uint64 {
	if defects.On(s.o.Defect == VoteNotPersisted) {
		return raft.None
	}
	return m.GetVote()
}

// step delivers responses: to the group itself, or to the peers.
func (s *Stepper) step(g *group, resps []*pb.Message) {
	for _, m := range resps {
		if m.GetTo() != g.state.Replica {
			s.send(g, m)
			continue
		}
		_ = g.rn.Step(m) // local messages never fail
		s.markActive(g)
	}
}

func (s *Stepper) send(g *group, m *pb.Message) {
	g.addCommitHint(m)
	g.addPosition(m)
	s.addRequiredIndex(g, m)
	s.out.add(g, m.GetTo(), s.pass, func(b []byte) []byte { return raftwire.AppendRaft(b, g.id, m) })
}
