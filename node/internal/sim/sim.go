package sim

import (
	"container/heap"
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// Parameters of a run. Faults and new requests occur only in the fault phase; then the cluster must converge.
const (
	faultPhase      = 3 * time.Second  // minimum length of the fault phase
	maxFaultPhase   = 30 * time.Second // it is extended up to this until MinAcked is reached, as seed 14860 needs
	convergeTimeout = 8 * time.Second  // time limit after the fault phase
	electionTicks   = 5
	tick            = 10 * time.Millisecond
	clients         = 6
	rowCount        = 4 // rows of a table

	// MinAcked is the minimum number of acknowledged writes for a run to count.
	MinAcked = 50
)

// Options of a run.
type Options struct {
	Seed   uint64
	Defect rafthost.Defect
	Table  table.Defect
	// Sideload raises the storage format at each node's second start, after which the longer entries are sideloaded.
	Sideload bool
	Store    store.Defect
	// Costly makes the entries cost more than a pass's budget, and the batches of some large enough to be spilled.
	Costly bool
	// FollowerReads sends half of the reads to any replica, and sets rafthost.Options.Defers.
	FollowerReads bool
	// EarlyConditions is a defect: conditions are evaluated when a request arrives, not when it is applied.
	EarlyConditions bool
	// Reshape adds nodes, tables of one to five replicas, replica moves and the permanent loss of a node.
	// The seed selects among them.
	Reshape bool
	// Stepwise is a defect: voters change one at a time.
	Stepwise bool
	// Elastic, with Reshape, has nodes join and leave, and the real metadata and balancer place
	// the replicas.
	Elastic bool
	Balance balance.Defect
	// StalePlans is a defect: a delayed command of the balancer applies to any layout.
	StalePlans bool
	// HistoryTable replaces the tables by one with history. The two fields after it are its defects.
	HistoryTable bool
	MVCC         mvcc.Defect
	History      HistoryDefect
	Trace        io.Writer // receives a line for each event; may be nil
}

// Report is the result of a run.
type Report struct {
	Findings      []string // violated guarantees, in order of discovery
	Acked         int      // acknowledged writes
	Batches       int      // acknowledged batches
	Reads         int      // linearizable reads that were answered
	FollowerReads int      // those of them that a follower confirmed
	Scans         int      // reads of all rows
	Resent        int      // requests that were sent again
	Leaders       int      // elections won
	Crashes       int      // nodes that crashed
	Torn          int      // crashes during a write
	StartCrashes  int      // crashes during a start
	Failed        int      // failed conditions reported to clients
	Late          int      // retries that arrived after their cached answer had expired

	Responses int // to the writes of a history table, compared with the model
	Events    int // that polls returned
	Trimmed   int // polls and repeated transactions whose history was gone
	Expiries  int // of leases

	Moves       int // completed or reversed changes of a table's replicas
	Removed     int // nodes that were removed from the cluster
	Quiescences int // times that a replica quiesced
	Snapshots   int // snapshots installed
	Resumed     int // times that a snapshot resumed after a broken connection
	Overruns    int // passes that left a replica's committed entries unapplied
	Passes      int
	End         time.Duration // virtual time that the run took
	Hash        uint64        // hash of the trace: equal for equal runs
}

// world is the state of one run.
type world struct {
	o        Options
	rng      *rand.Rand
	now      time.Duration
	skipped  time.Duration // sum of the clock jumps so far
	queue    queue
	events   uint64 // events scheduled so far
	groups   []uint64
	nodes    []*node
	rosters  map[uint64]*roster // of each group
	removed  []replicaOf        // replicas that an owner has tried to remove from their groups
	workload workload
	faults   faults
	plan     plan
	lost     *node          // the permanently lost node, or nil
	elastic  *elastic       // nil: the rosters change at random
	dedup    *dedupWorkload // nil: unconditional writes, and no clock jumps
	batches  *batches       // nil: all requests are of one row
	// logCache is small in some runs, so that logs are read from the disk.
	logCache int
	// logBytes is small in some runs, so that replicas need snapshots.
	logBytes int64
	// passRows and spillBytes are 0, the defaults, unless the run is costly.
	passRows, spillBytes int

	healed    bool          // the fault phase is over
	idleUntil time.Duration // clients start no request before this time
	broken    map[link]int  // number of active cuts of each link
	check     *checker
	report    Report
	hash      hash.Hash64
}

// Run runs a cluster from a seed, up to its first finding. It must be called in
// a synctest bubble.
func Run(o Options) Report {
	w := &world{o: o, rng: rand.New(rand.NewPCG(o.Seed, 0)), broken: map[link]int{}, hash: fnv.New64a()} //nolint:gosec // runs repeat
	w.faults = w.drawFaults()
	w.logCache = pick(w, 1<<10, 16<<10, 64<<20)
	w.logBytes = pick[int64](w, 1, 4<<10, 64<<20)
	if o.Costly {
		w.passRows, w.spillBytes = pick(w, 4, 16, 64), pick(w, 0, 600, 2<<10)
	}
	w.chooseWorkload()
	w.check = newChecker(w.groups)
	w.check.reshapes = o.Reshape
	w.plan = w.drawPlan()
	w.trace("seed %d, %d tables, %+v, %+v", o.Seed, len(w.groups), w.faults, w.plan)
	for _, name := range w.plan.nodes {
		w.nodes = append(w.nodes, &node{
			w: w, name: name, pace: w.between(tick/2, tick*2), disk: newDisk(vfs.NewCrashableMem()),
		})
	}
	w.placeTables()
	for _, n := range w.nodes {
		n.start()
	}
	w.workload.start()
	if o.Reshape {
		w.startReshaping()
	}
	if o.FollowerReads {
		w.probeFollowers()
	}
	w.loop()
	w.report.Acked = w.workload.acknowledged()
	if w.ok() {
		w.finish()
	}
	for _, n := range w.nodes {
		if err := n.close(); err != nil && w.ok() {
			w.check.violation("node %s: close: %v", n.name, err)
		}
	}
	w.report.Findings = w.check.findings
	w.report.End = w.now
	w.report.Hash = w.hash.Sum64()
	return w.report
}

// chooseWorkload sets the tables of the run and what its clients do.
func (w *world) chooseWorkload() {
	if w.o.HistoryTable {
		w.groups, w.workload = []uint64{uint64(historyTable)}, newHistoryWorkload(w)
		return
	}
	for i := range 2 + w.rng.IntN(2) {
		w.groups = append(w.groups, uint64(i)+2)
	}
	if w.o.Elastic {
		w.groups = append(w.groups, membersGroup)
	}
	w.workload, w.dedup, w.batches = &rowWorkload{w: w}, newDedupWorkload(w), newBatches(w)
}

func (w *world) ok() bool { return len(w.check.findings) == 0 }

// loop runs events until the cluster has converged or there is a finding.
func (w *world) loop() {
	w.after(faultPhase, w.heal)
	for converged := false; !converged && w.ok(); {
		e, _ := heap.Pop(&w.queue).(event) // never empty: heal or its timeout is queued
		w.now = e.at
		e.f()
		if w.healed {
			converged = w.converged()
		}
	}
}

// heal ends the fault phase and restarts the crashed nodes.
func (w *world) heal() {
	if w.now < maxFaultPhase && w.workload.acknowledged() < MinAcked {
		w.after(faultPhase/10, w.heal)
		return
	}
	w.healed = true
	w.trace("heal")
	for _, n := range w.nodes {
		n.disk.disarm()
		if n.stepper == nil && n != w.lost {
			n.start()
		}
	}
	w.after(convergeTimeout, func() { w.check.violation("not at rest %s after the last fault:%s", convergeTimeout, w.describe()) })
}

// converged reports whether no request is pending and every table has converged.
func (w *world) converged() bool {
	if w.workload.pending() != "" {
		return false
	}
	return !slices.ContainsFunc(w.groups, func(g uint64) bool { return !w.groupConverged(g) }) && (w.elastic == nil || w.elastic.converged())
}

// groupConverged reports whether a table has one owner and the roster's replicas, and each has applied the
// whole log.
func (w *world) groupConverged(group uint64) bool {
	leaders, last, r := 0, uint64(0), w.rosters[group]
	for _, n := range r.nodes {
		if n == w.lost {
			continue
		}
		if n.stepper == nil {
			return false
		}
		p, _ := n.stepper.Progress(group)
		if p.Owns {
			leaders++
		}
		if p.Last == 0 || p.Applied != p.Last || (last > 0 && p.Last != last) || !r.matches(&p) {
			return false
		}
		last = p.Last
	}
	return leaders == 1 && !r.changing()
}

func (w *world) describe() string {
	var b strings.Builder
	for _, n := range w.nodes {
		for _, g := range w.groups {
			if n.stepper == nil {
				fmt.Fprintf(&b, "\n%s is down", n.name)
				break
			}
			p, here := n.stepper.Progress(g)
			if !here {
				continue
			}
			fmt.Fprintf(&b, "\ngroup %d at %s: %+v", g, n.name, p)
		}
	}
	return b.String() + w.workload.pending()
}

// finish checks the tables as they are on each node at the end.
func (w *world) finish() {
	for _, n := range w.nodes {
		for _, g := range w.groups {
			if n == w.lost || w.replica(g, n) == 0 {
				continue
			}
			if err := n.checkFinal(g); err != nil {
				w.check.violation("node %s: %v", n.name, err)
			}
		}
	}
	if w.report.Acked < MinAcked {
		w.check.violation("%d writes were acknowledged, less than %d: not enough happened", w.report.Acked, MinAcked)
	}
}

// checkFinal reports this node's final state of a table to the checker.
func (n *node) checkFinal(group uint64) error {
	id := api.TableID(group)
	sum, err := table.Hash(n.db, id)
	if err != nil {
		return err
	}
	if err := n.checkLog(group); err != nil {
		return err
	}
	p, _ := n.stepper.Progress(group)
	n.w.trace("end %s %d: %d %x", n.name, group, p.Applied, sum)
	n.recordConf(group, &p)
	n.w.check.checkFinal(replicaOf{group, p.Replica}, tableAt{p.Applied, sum})
	return n.w.workload.checkState(n, replicaOf{group, p.Replica}, p.Applied)
}

// clock returns the time that nodes see: the event time on their scale, plus all clock jumps.
func (w *world) clock() time.Duration { return w.onClock(w.now) + w.skipped }

// onClock converts a duration of the event time to the nodes' clocks, and inEventTime back, rounding up.
func (w *world) onClock(d time.Duration) time.Duration {
	if w.o.HistoryTable {
		return d * historyScale
	}
	return d
}

func (w *world) inEventTime(d time.Duration) time.Duration {
	return (d + w.onClock(1) - 1) / w.onClock(1)
}

// chance returns true with probability p.
func (w *world) chance(p float64) bool { return w.rng.Float64() < p }

// between returns a duration in [lo, hi).
func (w *world) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(w.rng.Int64N(int64(hi-lo)))
}

func (w *world) trace(format string, args ...any) {
	line := fmt.Appendf(nil, "%12s ", w.now)
	line = fmt.Appendf(line, format+"\n", args...)
	_, _ = w.hash.Write(line) // never fails
	if w.o.Trace != nil {
		_, _ = w.o.Trace.Write(line) // a failed write must not change the run
	}
}

// after schedules f after a delay in virtual time.
func (w *world) after(wait time.Duration, f func()) {
	w.events++
	heap.Push(&w.queue, event{at: w.now + wait, number: w.events, f: f})
}

// event is a scheduled call.
type event struct {
	at     time.Duration
	number uint64 // breaks ties between equal times
	f      func()
}

// queue implements heap.Interface, with the next event first.
type queue []event

func (q *queue) Len() int { return len(*q) }

func (q *queue) Less(i, j int) bool {
	a, b := &(*q)[i], &(*q)[j]
	return a.at < b.at || (a.at == b.at && a.number < b.number)
}

func (q *queue) Swap(i, j int) { (*q)[i], (*q)[j] = (*q)[j], (*q)[i] }

// Push implements heap.Interface.
func (q *queue) Push(x any) {
	if e, ok := x.(event); ok {
		*q = append(*q, e)
	}
}

// Pop implements heap.Interface.
func (q *queue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}
