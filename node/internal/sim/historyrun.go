package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

const (
	historyTable api.TableID = 2

	// historyScale is the speed of a history run's clocks, relative to the event time. A raft tick thus takes about
	// 250 ms and a message up to 50 ms, and the fault phase lasts 75 s.
	historyScale = 25
)

// HistoryDefect is a bug in what the simulator does in place of the owner and the router. The zero value is none.
type HistoryDefect uint8

// The defects.
const (
	RevisionAsPosition  HistoryDefect = iota + 1 // a client's Born is the revision of its last write
	SnapshotLacksPast                            // an installed snapshot has no past heads
	SnapshotLacksLeases                          // an installed snapshot has no leases
	EventsBeforeCommit                           // a poll reads the batch that is being applied
	RenewalBeforeCommit                          // the owner acknowledges a renewal when it proposes it
)

// scenario is the kind of a history run.
type scenario uint8

const (
	unplanned scenario = iota // all faults of the simulator
	planned                   // hand-overs, rolling restarts and freezes of all nodes, which no renewed lease may notice
	idle                      // hand-overs of a table with only one abandoned lease at a time, which must end in time
	healthy                   // one owner, with short leases after long ones and after idle times, which must end on time
)

// historyWorkload drives one history table, and compares it with a model.
type historyWorkload struct {
	w        *world
	scenario scenario
	log      *modelLog
	draw     generator
	owners   map[*node]*ownerState
	holders  map[history.LeaseID]*holder

	ids     uint64 // request ids so far
	waiting int    // requests without an answer
	acked   int
	trimmed bool  // trimAtEnd has finished
	newest  int64 // revision that a client has seen acknowledged
}

// ownerState is the upkeep of one incarnation of a node.
type ownerState struct {
	incarnation int
	upkeep      *mvcc.Upkeep
	busy        bool // an entry is in flight
}

func newHistoryWorkload(w *world) *historyWorkload {
	x := &historyWorkload{
		w: w, scenario: [...]scenario{unplanned, unplanned, unplanned, planned, unplanned, unplanned, planned, idle}[w.o.Seed%8],
		owners: map[*node]*ownerState{}, holders: map[history.LeaseID]*holder{},
	}
	if w.o.Seed%16 == 14 {
		x.scenario = healthy
	}
	x.log = newModelLog(x.expired)
	x.draw = generator{w, x.log.model}
	if x.scenario != unplanned {
		w.faults = faults{}
	}
	w.faults.crash *= 4 // opening a database takes most of a run's processor time
	w.faults.elected /= 4
	return x
}

// level returns the feature level. Every third run stays at level 3 until its faults end.
func (x *historyWorkload) level() uint64 {
	if x.w.o.Seed%3 == 0 && !x.w.healed {
		return wire.Level3
	}
	return wire.Level4
}

// after schedules f after a time between lo and hi on the nodes' clocks.
func (x *historyWorkload) after(lo, hi time.Duration, f func()) {
	x.w.after(x.w.between(lo, hi+1)/historyScale, f)
}

func (x *historyWorkload) start() {
	configure, _ := wire.DecodeCommand(mvcc.ConfigureEntry(mvcc.Settings{Retention: pick(x.w, 0, 10*time.Second, 40*time.Second)})) // just encoded
	commands, early := x.draw.script(configure)
	x.runScript(&sender{x: x}, commands, early)
	x.upkeepRound()
	x.trimAtEnd()
	switch x.scenario {
	case unplanned:
		x.w.startFaults()
		x.w.every(pick(x.w, 0, 300*time.Millisecond, 600*time.Millisecond), x.jump)
	case planned, idle:
		x.planChange()
	case healthy:
	}
}

// trimAtEnd compacts all history once the clients have finished and the leases have expired, and lets the owner trim it.
// The final checks then show whether a current row has lost anything.
func (x *historyWorkload) trimAtEnd() {
	if !x.w.healed || x.waiting > 0 || len(x.log.leases) > 0 {
		x.after(time.Second, time.Second, x.trimAtEnd)
		return
	}
	s := &sender{x: x, born: uint64(len(x.w.check.tables[uint64(historyTable)].entries))}
	s.send(wire.Command{Op: api.OpCompact, Value: history.AppendCompact(nil, x.log.revision)}, func(*table.Answer) {
		x.w.skipped += mvcc.TrimDelay
		x.after(time.Second, time.Second, func() { // an earlier compaction may have been waiting
			x.w.skipped += mvcc.TrimDelay
			x.after(time.Second, time.Second, func() { x.trimmed = true })
		})
	})
}

// jump moves all clocks past the lifetime of a dedup record or the delay of trimming, at no cost in events.
func (x *historyWorkload) jump() {
	pause := pick(x.w, table.GeneratedTTL, mvcc.TrimDelay) + x.w.between(-2*time.Second, 2*time.Second)
	x.w.trace("stand still for %s", pause)
	x.w.skipped += pause
}

func (x *historyWorkload) acknowledged() int { return x.acked }

func (x *historyWorkload) pending() string {
	if x.trimmed && x.waiting == 0 {
		return ""
	}
	return fmt.Sprintf("\n%d requests wait for an answer, and %d leases for their expiry", x.waiting, len(x.log.leases))
}

func (x *historyWorkload) applied(r *recorder, e rafthost.Entry, a *table.Answer) {
	first, ok := x.w.check.recordEntry(r.at, e)
	if !ok {
		return
	}
	want := x.log.decisions[e.Index]
	if first {
		var err error
		if want, err = x.log.apply(e, a); err != nil {
			x.w.check.violation("entry %d: %v", e.Index, err)
		}
	}
	if a == nil {
		return
	}
	var described strings.Builder
	for _, c := range r.changes {
		described.WriteString(describeChange(c.Key, c.Delete, c.Version))
	}
	changes := described.String()
	if a.Code != want.code || a.Version != want.version || changes != want.changes {
		x.w.check.violation("replica %d answers entry %d with %q, version %d and the changes [%s]; the model has %q, version %d and [%s]",
			r.at.replica, e.Index, a.Code, a.Version, changes, want.code, want.version, want.changes)
	}
}

// checkState compares all that a replica shows with the model: its rows now and at the floor, its leases, and its
// events.
func (x *historyWorkload) checkState(n *node, at replicaOf, applied uint64) error {
	s := x.log.stateAt(applied)
	var rows []history.Row
	err := mvcc.Rows(n.db, historyTable, history.Span{}, func(row history.Row) error {
		row.Value = bytes.Clone(row.Value)
		rows = append(rows, row)
		return nil
	})
	x.compare(fmt.Sprintf("the rows of replica %d", at.replica),
		&history.Answer{Result: history.Result{Rows: rows}}, &history.Answer{Result: history.Result{Rows: s.rows.in(history.Span{})}})
	if err != nil || !s.on || s.closed {
		return err
	}
	x.checkRead(n, applied, &table.Call{Op: api.OpQuery, Txn: &history.Txn{Then: []history.Op{{Range: &history.Range{Revision: s.floor}}}}})
	x.checkRead(n, applied, &table.Call{Op: api.OpLeases, Lease: history.LeaseRequest{All: true}})
	for _, id := range slices.Sorted(maps.Keys(s.leases)) {
		x.checkRead(n, applied, &table.Call{Op: api.OpLeases, Lease: history.LeaseRequest{ID: id, Keys: true}})
	}
	x.checkPoll(n, applied, history.Poll{From: history.Cursor{Revision: max(s.floor, 1)}, Previous: true}, history.PollBytes)
	return nil
}

// compare reports a difference between two answers.
func (x *historyWorkload) compare(what string, got, want *history.Answer) {
	if !bytes.Equal(got.Encode(), want.Encode()) {
		x.w.check.violation("%s: got %.2000s, and the model has %.2000s", what, fmt.Sprintf("%+v", *got), fmt.Sprintf("%+v", *want))
	}
}

// running reports whether a node is up and not halted.
func (n *node) running() bool { return n.alive(n.incarnation) && n.w.now >= n.haltEnd }

// owner returns a running node that owns the table, or nil.
func (x *historyWorkload) owner() *node {
	for _, n := range x.w.nodes {
		if n.running() && n.states[uint64(historyTable)].Owns {
			return n
		}
	}
	return nil
}

// upkeepRound does what package owner does for the history tables of a node.
func (x *historyWorkload) upkeepRound() {
	for _, n := range x.w.nodes {
		if o := x.owners[n]; o == nil || o.incarnation != n.incarnation {
			x.owners[n] = &ownerState{incarnation: n.incarnation, upkeep: mvcc.NewUpkeep(historyTable)}
			x.owners[n].upkeep.InjectDefect(x.w.o.MVCC)
		}
		if !x.owners[n].busy {
			x.upkeep(n, x.owners[n])
		}
	}
	x.w.after(mvcc.UpkeepEvery/historyScale, x.upkeepRound)
}

func (x *historyWorkload) upkeep(n *node, o *ownerState) {
	const group = uint64(historyTable)
	o.busy = false
	if !n.running() || n.incarnation != o.incarnation || !n.states[group].Owns || n.machines[group].History() == nil {
		return
	}
	entry, err := o.upkeep.Next(n.db, mvcc.Ownership{
		State: *n.machines[group].History(), Term: n.states[group].Term, Level: x.level(),
		Now: x.w.clock() - n.started, Applied: time.Duration(n.gauges[group].Moved.Load()),
	})
	if err != nil {
		x.w.check.violation("node %s: upkeep: %v", n.name, err)
	}
	if entry == nil {
		return
	}
	o.busy = true
	n.stepper.Propose(group, [16]byte{}, entry, func(_ any, err error) {
		if err == nil {
			x.w.after(0, func() { x.upkeep(n, o) })
			return
		}
		o.busy = false
		o.upkeep.Pause(x.w.clock() - n.started)
	})
	n.wake()
}

// planChange makes one planned change after another.
func (x *historyWorkload) planChange() {
	x.after(4*time.Second, 9*time.Second, func() {
		if x.w.healed {
			return
		}
		from, to := x.owner(), pick(x.w, x.w.nodes...)
		kind := x.w.rng.IntN(4)
		switch {
		case from == nil || slices.ContainsFunc(x.w.nodes, func(n *node) bool { return !n.running() }):
		case x.scenario == planned && kind == 0:
			x.freeze()
		case x.scenario == planned && kind == 1 && to != from:
			x.w.crashNow(to, to.incarnation, false)
		default:
			x.handOver(from, x.w.nodes[(slices.Index(x.w.nodes, from)+1)%len(x.w.nodes)])
		}
		x.planChange()
	})
}

// freeze stops all nodes for longer than a lease lasts, as the pause of a virtual machine does.
func (x *historyWorkload) freeze() {
	end := x.w.now + x.w.between(3*time.Second, 12*time.Second)/historyScale
	x.w.trace("freeze until %s", end)
	for _, n := range x.w.nodes {
		n.haltStart, n.haltEnd, n.frozen = x.w.now, end, true
	}
}

func (x *historyWorkload) handOver(from, to *node) {
	const group = uint64(historyTable)
	incarnation := from.incarnation
	transfer := func() {
		if from.alive(incarnation) {
			x.w.trace("hand over from %s to %s", from.name, to.name)
			from.stepper.Transfer(group, x.w.replica(group, to), func(error) {})
			from.wake()
		}
	}
	state := from.machines[group].History()
	if state == nil || mvcc.HandOverEntry(state) == nil || x.w.o.MVCC == mvcc.NoClockEntries {
		transfer()
		return
	}
	from.stepper.Propose(group, [16]byte{}, mvcc.HandOverEntry(state), func(any, error) { x.w.after(0, transfer) })
	from.wake()
}
