package sim

import (
	"fmt"
	"runtime/debug"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// node is a simulated machine: a disk and, while it is up, a database and a Stepper.
type node struct {
	w    *world
	name string
	pace time.Duration // this node's tick interval

	disk        *disk
	incarnation int // start counter; events of an earlier incarnation are ignored
	stages      int // snapshots received
	started     time.Duration
	db          *store.DB
	stepper     *rafthost.Stepper // nil: it is down
	gauges      map[uint64]*rafthost.Gauge
	machines    map[uint64]*table.Machine
	heads       *mvcc.Cache
	counts      mvcc.Counts
	states      map[uint64]rafthost.State    // as of the last event
	newest      map[rafthost.Shipment]uint64 // index of the last snapshot sent
	due         bool                         // a pass is scheduled
	alarm       time.Duration                // time of the next campaign timer; 0: none
	peers       map[string]peerState         // by node
	lastCheck   time.Duration                // time of the last checkPeers
	haltStart   time.Duration                // start of the latest halt
	haltEnd     time.Duration                // end of the latest halt
	frozen      bool                         // the halt stops the whole process, not only the loop
	synced      uint64                       // number of the last synced pass
	lastBatch   uint64                       // number of the last synced pass when the latest batch was written
}

// recorder wraps a table's machine, and reports every applied entry to the checker.
type recorder struct {
	n       *node
	at      replicaOf
	machine *table.Machine
	next    uint64         // the expected next index; 0: unknown
	changes []table.Change // of the entry being applied, without values
}

// Apply implements rafthost.Machine.
func (r *recorder) Apply(b *store.Batch, e rafthost.Entry) ([16]byte, any, error) {
	r.n.w.check.checkGap(r.at, r.next, e.Index)
	r.next, r.changes = e.Index+1, r.changes[:0]
	id, answer, err := r.machine.Apply(b, e.Index, e.Term, e.Elapsed, e.Data)
	if err != nil {
		return id, nil, err
	}
	a, _ := answer.(*table.Answer) // nil for raft's empty entries
	r.n.w.workload.applied(r, e, a)
	return id, answer, nil
}

// Flush implements rafthost.Machine.
func (r *recorder) Flush(b *store.Batch) {
	r.machine.Flush(b)
	if r.n.w.o.History == EventsBeforeCommit {
		if err := r.n.pollUncommitted(b); err != nil {
			r.n.w.check.violation("node %s: a read at the revision of an event: %v", r.n.name, err)
		}
	}
}

// Committed implements rafthost.Machine.
func (r *recorder) Committed() { r.machine.Committed() }

// start opens the database and all replicas. It may crash while doing so.
func (n *node) start() {
	n.incarnation++
	n.started = n.w.clock()
	n.due, n.alarm, n.haltEnd, n.lastCheck = false, 0, 0, n.w.now
	n.peers, n.newest = map[string]peerState{}, map[rafthost.Shipment]uint64{}
	n.machines, n.states = map[uint64]*table.Machine{}, map[uint64]rafthost.State{}
	n.w.trace("start %s", n.name)
	if n.incarnation > 1 && !n.w.healed && n.w.chance(0.1) {
		n.disk.arm(n.w.drawCrash(4 << 10))
	}
	err := n.guard(n.open)
	synctest.Wait()
	n.disk.disarm()
	if image := n.disk.image(); image != nil {
		n.w.report.StartCrashes++
		n.stop(image)
		return
	}
	if err != nil {
		n.w.check.violation("node %s cannot start: %v", n.name, err)
		return
	}
	n.synced = n.stepper.Synced() // keep pass from taking these syncs for its own
	n.tick(n.incarnation)
	n.wake()
}

// sideloadBytes lies among the sizes of the clients' entries, so that a log has both formats.
const sideloadBytes = 64

func (n *node) open() (err error) {
	n.db, err = store.Open("db", store.Options{
		FS:            n.disk,
		SideloadBytes: sideloadBytes,
		SpillBytes:    n.w.spillBytes,
		Defect:        n.w.o.Store,
		Fatal:         func(err error) { panic(err) }, //nolint:forbidigo // no disk fails here: the simulator is wrong
	})
	if err == nil && n.w.o.Sideload && n.incarnation > 1 {
		err = n.db.Upgrade(wire.Levels().Max)
	}
	if err != nil {
		return err
	}
	if err = n.db.RemoveFolder(staging); err != nil {
		return err
	}
	s, err := rafthost.NewStepper(rafthost.Options{
		DB: n.db, Start: uint64(n.incarnation), Sender: n, Events: n.event, ElectionTicks: electionTicks, LogCache: n.w.logCache, Defect: n.w.o.Defect,
		Shipper: n, LogBytes: n.w.logBytes, Stagger: n.w.onClock(tick / 2), PassRows: n.w.passRows, Defers: n.w.o.FollowerReads,
		Memo: func(*store.Batch) { n.lastBatch = n.stepper.Synced() },
	})
	if err != nil {
		return err
	}
	if s.Synced() < n.synced {
		n.w.check.violation("node %s came back at pass %d, and had synced pass %d", n.name, s.Synced(), n.synced)
	}
	n.synced = s.Synced()
	n.gauges = map[uint64]*rafthost.Gauge{}
	for _, g := range n.w.groups {
		if err := n.dropStale(s, g); err != nil {
			return err
		}
		if n.w.replica(g, n) == 0 {
			continue
		}
		if err := n.add(s, g); err != nil {
			return err
		}
	}
	n.stepper = s
	return nil
}

func (n *node) add(s *rafthost.Stepper, group uint64) error {
	r, err := n.machine(group)
	if err != nil {
		return err
	}
	roster := n.w.rosters[group]
	id := roster.on(n)
	o := rafthost.GroupOptions{
		Group: group, Replica: id, Machine: r, Nodes: roster.names(), Voters: roster.first, Gauge: &rafthost.Gauge{},
		Arrive: func() rafthost.SnapshotSink { return n.arrive(group) },
	}
	if err := s.Add(o); err != nil {
		return err
	}
	if err := n.checkLog(group); err != nil {
		return err
	}
	p, _ := s.Progress(group)
	r.next = p.Applied + 1
	n.gauges[group] = o.Gauge
	n.recordConf(group, &p)
	n.w.check.checkRestart(replicaOf{group, id}, durable{p.Term, p.Commit, p.Applied})
	return n.w.workload.checkState(n, replicaOf{group, id}, p.Applied)
}

// machine loads a table's machine from the database.
func (n *node) machine(group uint64) (*recorder, error) {
	m, err := table.Open(n.db, api.TableID(group))
	if err != nil {
		return nil, err
	}
	return n.record(group, m), nil
}

func (n *node) record(group uint64, m *table.Machine) *recorder {
	if n.heads == nil {
		n.heads = mvcc.NewCache(512) // so small that it evicts
		n.heads.Verify = true
	}
	m.UseCache(n.heads)
	m.InjectDefect(n.w.o.Table)
	m.InjectHistoryDefect(n.w.o.MVCC)
	r := &recorder{n: n, at: replicaOf{group, n.w.replica(group, n)}, machine: m}
	m.OnChange(func(c table.Change) {
		c.Value = nil
		r.changes = append(r.changes, c)
	})
	n.machines[group] = m
	return r
}

// checkLog checks a replica's stored log.
func (n *node) checkLog(group uint64) error {
	var terms []uint64
	err := n.db.Scan(store.GroupKey(group, store.SubEntry), store.GroupEnd(group, store.SubEntry), func(k, v []byte) error {
		e, err := raftlog.ReadEntry(n.db, k, v)
		terms = append(terms, e.GetTerm())
		return err
	})
	n.w.check.checkLog(replicaOf{group, n.w.replica(group, n)}, terms)
	return err
}

// guard converts a panic, raft's way to report a fatal error, into an error.
func (n *node) guard(f func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	return f()
}

// tick ticks the node and schedules the next tick, until the incarnation ends.
func (n *node) tick(incarnation int) {
	if !n.alive(incarnation) {
		return
	}
	if n.frozen && n.deferIfHalted(func() { n.tick(incarnation) }) {
		return
	}
	n.sendHeartbeats()
	if n.w.now >= n.haltEnd {
		n.checkPeers()
		n.stepper.Tick()
		n.wake()
	}
	n.w.after(n.pace+n.w.between(0, n.pace/4), func() { n.tick(incarnation) })
}

// alive reports whether that incarnation of the node is still running.
func (n *node) alive(incarnation int) bool {
	return n.stepper != nil && n.incarnation == incarnation && n.disk.image() == nil
}

// read calls done once the node may answer a linearizable read.
func (n *node) read(group uint64, done func(error)) {
	if !n.w.o.FollowerReads || n.leads(group) {
		n.stepper.Read(group, done)
		return
	}
	n.stepper.ReadAsFollower(group, func(err error) {
		if err == nil {
			n.w.report.FollowerReads++
		}
		done(err)
	})
}

// wake schedules a pass if there is work, sometimes with a long delay.
func (n *node) wake() {
	if n.due {
		return
	}
	n.stepper.RunCampaigns(n.w.clock() - n.started)
	if n.stepper.HasDeferred() && n.w.chance(0.3) {
		n.stepper.RunDeferred()
	}
	if !n.stepper.Dirty() {
		n.setAlarm()
		return
	}
	n.due = true
	wait := n.w.between(0, 500*time.Microsecond)
	if n.w.chance(n.w.faults.slow) {
		wait = n.w.between(0, 60*time.Millisecond)
	}
	incarnation := n.incarnation
	n.w.after(wait, func() { n.pass(incarnation) })
}

// setAlarm wakes the node at its next scheduled campaign.
func (n *node) setAlarm() {
	due, waits := n.stepper.NextCampaign()
	wait := n.w.inEventTime(max(due-(n.w.clock()-n.started), 0))
	if !waits || (n.alarm > n.w.now && n.alarm <= n.w.now+wait) {
		return
	}
	n.alarm = n.w.now + wait
	incarnation := n.incarnation
	n.w.after(wait, func() {
		if n.alive(incarnation) && !n.deferIfHalted(n.wake) {
			n.wake()
		}
	})
}

func (n *node) pass(incarnation int) {
	if !n.alive(incarnation) || n.deferIfHalted(func() { n.pass(incarnation) }) {
		return
	}
	n.due = false
	n.w.report.Passes++
	err := n.guard(func() error {
		if err := n.stepper.Pass(n.w.clock() - n.started); err != nil || n.w.report.Passes%16 != 0 {
			return err
		}
		return n.db.Sweep()
	})
	synctest.Wait() // pebble's background writes belong to this pass
	if err != nil {
		n.w.check.violation("node %s: pass: %v", n.name, err)
		return
	}
	if image := n.disk.image(); image != nil {
		n.w.report.Torn++
		n.stop(image)
		return
	}
	if s := n.stepper.Synced(); s != n.synced {
		n.synced = s
		if n.lastBatch < s { // unsynced batches can follow the sync that precedes a spilled batch
			n.recordDurable()
		}
	}
	n.wake()
}

// recordDurable tells the checker that the state of all replicas is on the disk.
func (n *node) recordDurable() {
	for _, g := range n.w.groups {
		p, here := n.stepper.Progress(g)
		if !here {
			continue
		}
		n.recordConf(g, &p)
		n.w.check.recordSync(replicaOf{g, p.Replica}, durable{p.Term, n.gauges[g].Commit.Load(), p.Applied})
	}
}

// stop crashes the node with the given disk image, and schedules its restart unless it is lost.
func (n *node) stop(image *vfs.MemFS) {
	n.w.trace("crash %s", n.name)
	n.w.report.Crashes++
	if err := n.close(); err != nil {
		n.w.check.violation("node %s: close: %v", n.name, err)
	}
	n.disk = newDisk(image)
	incarnation := n.incarnation
	if n.w.chance(0.5) { // otherwise the peers detect the crash by silence
		for _, x := range n.w.nodes {
			if x != n {
				n.w.after(n.w.between(100*time.Microsecond, 3*time.Millisecond), func() { x.connectionRefused(n.name, incarnation) })
			}
		}
	}
	n.w.after(n.w.downtime(), func() {
		if n.stepper == nil && n.incarnation == incarnation && n != n.w.lost {
			n.start()
		}
	})
}

// close releases the Stepper and the database. Its writes do not reach the crash image.
func (n *node) close() error {
	if n.stepper != nil {
		n.w.report.Quiescences += n.stepper.Quiescences()
		for _, g := range n.gauges {
			n.w.report.Overruns += int(g.Overruns.Load())
		}
		stepper := n.stepper
		n.stepper = nil // the clients of a crashed node get no answers
		stepper.Stop()
	}
	if n.db == nil {
		return nil
	}
	db := n.db
	n.db = nil
	return n.guard(db.Close)
}

// Send implements rafthost.Sender.
func (n *node) Send(to string, batch []byte) {
	if n.disk.image() != nil {
		return // the node is past its crash point
	}
	err := raftwire.DecodeRaft(batch, func(m raftwire.RaftMessage) {
		if m.GetType() == pb.MsgVoteResp && !m.GetReject() {
			n.w.check.recordVote(termOf{m.Group, m.GetTerm()}, m.GetFrom(), m.GetTo())
		}
	})
	if err != nil {
		n.w.check.violation("node %s sends a malformed batch: %v", n.name, err)
		return
	}
	for _, x := range n.w.nodes {
		if x.name == to {
			n.w.transmit(n, x, batch)
		}
	}
}

func (n *node) receive(from string, incarnation int, batch []byte) {
	if n.stepper == nil || n.deferIfHalted(func() { n.receive(from, incarnation, batch) }) {
		return
	}
	if p := n.peers[from]; p.incarnation == incarnation && !p.dead {
		p.silent = 0
		n.peers[from] = p
	}
	err := n.guard(func() error { return n.stepper.Deliver(from, uint64(incarnation), batch) })
	if err != nil {
		n.w.check.violation("node %s: receive: %v", n.name, err)
		return
	}
	n.wake()
}

func (n *node) event(e rafthost.Event) {
	n.w.trace("state %s %d: %+v", n.name, e.Group, e.State)
	n.states[e.Group] = e.State
	if e.State.Leads && (!e.Was.Leads || e.Was.Term != e.State.Term) {
		n.w.report.Leaders++
		n.w.check.recordLeader(termOf{e.Group, e.State.Term}, e.State.Replica)
		n.w.elected(n)
	}
}

// leads reports whether the node is up and leads the group.
func (n *node) leads(group uint64) bool {
	if n.stepper == nil {
		return false
	}
	p, _ := n.stepper.Progress(group)
	return p.Leads
}
