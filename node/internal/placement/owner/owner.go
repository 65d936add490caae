package owner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/notify"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
)

// Reach is the maximum lag, in entries, of the target of a hand-over: the rest is sent while the
// table's requests wait.
const Reach = 1024

// ErrBehind reports that the target of a hand-over lags too far, has not responded recently, or is
// quarantined.
var ErrBehind = errors.New("the replica has not caught up")

// Options configure Tables.
type Options struct {
	Node  string // this node's id
	DB    *store.DB
	Host  *rafthost.Host
	Meter *quota.Meter // may be nil
	// GeneratedBytes and KeyedBytes limit a table's two dedup caches, for generated request ids and
	// for idempotency keys. NodeGeneratedBytes and NodeKeyedBytes limit the caches of all tables
	// together. 0 selects the default of package table.
	GeneratedBytes, KeyedBytes         int64
	NodeGeneratedBytes, NodeKeyedBytes int64
	// DedupFull returns a peer that holds a replica of the table and whose dedup cache of that kind
	// is full, or "". It may be nil.
	DedupFull func(id api.TableID, keyed bool) string
	// Backlog reports whether the database of any other replica of a table is behind, and whether
	// every quorum includes one. It may be nil.
	Backlog func(api.TableID) (some, quorum bool)
	// MayWrite returns an error if full disks prevent writes to a table. Deletes do not ask. It may
	// be nil.
	MayWrite func(api.TableID) error
	// DefaultLimits returns the cluster's default for the limits of tables. It may be nil.
	DefaultLimits func() api.TableLimits
	// FollowsMetadata reports whether changes of the metadata reach this node. It may be nil.
	FollowsMetadata func() bool
	// OnFull is called when a table that is owned here has reached its size limit. It may be nil.
	OnFull func(table string)
	// Space holds the options that an owner needs to protect full disks, and to free them.
	Space SpaceOptions
	// Reserve raises the ceiling of a table's revisions in the metadata. It may be nil.
	Reserve func(context.Context, api.Reached) error
	// OnQuarantine is called when a local replica is quarantined. It may be nil.
	OnQuarantine func(table string)
	// IsQuarantined reports whether a node has declared its replica of a table quarantined. If it
	// is nil, no replica is.
	IsQuarantined func(id api.TableID, node string) bool
	// Hold leaves a table without an owner for this long before each hand-over. It and the following
	// fields inject faults for tests.
	Hold time.Duration
	// AnyTarget allows hand-overs to lagging replicas.
	AnyTarget bool
	// Defect injects a bug into the state machines.
	Defect table.Defect
	// NoIDs disables the deduplication of writes.
	NoIDs bool
	// StaleReads serves reads without confirming the leadership.
	StaleReads bool
	// NoTurns proposes every write at once, whatever work its table has left.
	NoTurns bool
}

// headCacheBytes is the memory for the heads and leases of all history tables.
const headCacheBytes = 24 << 20

// Tables manages this node's replicas of tables. It opens them, executes row requests on them, and
// hands their ownership over to other nodes.
//
// Each table is a raft group, and its leader is the table's owner. Only the owner accepts a write:
// it proposes the write to the group, and answers with the result once it is committed. Tables
// never forwards a request. If this node does not own the table, the write fails without any
// effect, and the router tries the owner. Tables also holds the budgets and caches that all
// replicas of the node share.
//
// It is safe for concurrent use. Requests run on their callers' goroutines, the raft loop reports
// changes of a group's state through Observe, and Maintain does the background work.
type Tables struct {
	o            Options
	created      time.Time
	histograms   atomic.Int32 // histograms in use; limited by maxHistograms
	swept        atomic.Int64 // window in which idle histograms were last freed; -1: never
	budget       *table.Budget
	heads        *mvcc.Cache
	counts       mvcc.Counts
	meter        meter
	replication  replicationLimiter
	reserved     diskReservations
	dedupReserve bucket
	acquired     notify.Signal // fires when this node becomes the owner of a history table
	quarantined  atomic.Int64  // number of quarantined replicas
	walking      chan struct{} // see walkPace
	// uncounted holds the replicas whose sizes are to be counted.
	uncounted struct {
		mu       sync.Mutex
		replicas []*replica
		added    notify.Signal
	}
	mu struct {
		sync.RWMutex
		open map[api.TableID]*replica
		// order caches the values of open, sorted by table id; nil after a change.
		order []*replica
		// histories holds the open replicas of history tables: see noteHistory.
		histories map[api.TableID]*replica
	}
}

// replica is one table's replica on this node.
type replica struct {
	info      wire.Table // as of Open: only the name and the id stay valid
	id        uint64
	table     atomic.Pointer[table.Machine]
	placement atomic.Pointer[placement]
	gauge     rafthost.Gauge
	state     atomic.Pointer[rafthost.State]
	held      atomic.Bool // Options.Hold is in effect
	marks     markWaiters
	usage     usage
	renewals  renewals
	apply     *applyLimiter
	upkeep    upkeep
	changed   notify.Signal             // fires when the database shows new changes of rows, and when state changes
	unfired   bool                      // rows have changed since the last commit; raft loop only
	latency   atomic.Pointer[histogram] // nil while its writes are not counted
	// quarantined is set while the replica differs from the majority: see Quarantine.
	quarantined atomic.Bool

	reads, writes byRole[bucket]
	size          sizeGauge
	sample        atomic.Pointer[changeSample] // nil unless SampleChanges runs

	opened        time.Duration // time of Open, on the host's clock
	clockAdvanced atomic.Int64  // Unix nanoseconds of the last entry from advanceClock
	overdue       atomic.Int32  // large writes that take too long: see replicationLimiter
}

// placement is an immutable record of the nodes that hold a table's replicas.
type placement struct {
	source *wire.Table
	nodes  map[uint64]string // by replica id
}

func newPlacement(info *wire.Table) *placement {
	s := &placement{source: info, nodes: map[uint64]string{}}
	for _, x := range info.Replicas {
		s.nodes[x.ID] = x.Node
	}
	return s
}

// node returns the node of a replica, or "" for an unknown id.
func (r *replica) node(id uint64) string { return r.placement.Load().nodes[id] }

// New returns Tables without open replicas.
func New(o Options) *Tables {
	t := &Tables{
		replication: newReplicationLimiter(o.Meter),
		o:           o,
		created:     time.Now(),
		walking:     make(chan struct{}, 1),
	}
	t.swept.Store(-1)
	t.heads = mvcc.NewCache(int(quota.ProcessMemory().Scale(headCacheBytes)))
	t.budget = table.NewBudget(cmp.Or(o.NodeGeneratedBytes, table.NodeGeneratedBytes), cmp.Or(o.NodeKeyedBytes, table.NodeKeyedBytes))
	t.mu.open = map[api.TableID]*replica{}
	t.mu.histories = map[api.TableID]*replica{}
	return t
}

// machine lets the host drive a table's state machine.
type machine struct {
	*table.Machine

	r *replica
	t *Tables
}

// Apply implements rafthost.Machine.
func (m machine) Apply(b *store.Batch, e rafthost.Entry) ([16]byte, any, error) {
	if len(e.Data) == 0 {
		m.r.marks.applied(e.Index)
	}
	before := b.Metered()
	id, answer, err := m.Machine.Apply(b, e.Index, e.Term, e.Elapsed, e.Data)
	if a, ok := answer.(*table.Answer); ok {
		a.Visited = b.Metered() - before
	}
	return id, answer, err
}

// Open opens this node's replica of a table, and creates it if necessary.
func (t *Tables) Open(ctx context.Context, info *wire.Table) error {
	own, ok := info.Replica(t.o.Node)
	if !ok {
		return fmt.Errorf("table %s: no replica belongs on %s", info.Name, t.o.Node)
	}
	m, err := table.Open(t.o.DB, info.ID)
	if err != nil {
		return err
	}
	r := &replica{info: *info, id: own.ID, opened: t.o.Host.Clock(), apply: newApplyLimiter()}
	t.configure(r, m)
	r.table.Store(m)
	r.placement.Store(newPlacement(info))
	r.state.Store(&rafthost.State{Replica: own.ID})
	if err := t.loadQuarantine(r); err != nil {
		return err
	}
	g := rafthost.GroupOptions{
		Group:   uint64(info.ID),
		Replica: own.ID,
		Nodes:   r.placement.Load().nodes,
		Voters:  info.First,
		Machine: machine{m, r, t},
		Gauge:   &r.gauge,
		Frees:   wire.AddsNoRows,
		Arrive:  func() rafthost.SnapshotSink { return t.arrive(r) },
	}
	m.Join(t.budget)
	t.mu.Lock()
	t.mu.open[info.ID] = r
	t.mu.order = nil
	t.mu.Unlock()
	if err := t.o.Host.Add(ctx, g); err != nil {
		t.forget(info.ID)
		return fmt.Errorf("table %s: %w", info.Name, err)
	}
	return nil
}

func (t *Tables) configure(r *replica, m *table.Machine) {
	m.OnChange(func(c table.Change) {
		r.unfired = true
		if s := r.sample.Load(); s != nil {
			s.add(c.Key)
		}
	})
	m.Bound(t.o.GeneratedBytes, t.o.KeyedBytes)
	m.UseCache(t.heads)
	m.InjectDefect(t.o.Defect)
}

// Cut implements rafthost.Cutter.
func (m machine) Cut() bool { return m.r.marks.due != 0 }

// Committed implements rafthost.Machine.
func (m machine) Committed() {
	m.Machine.Committed()
	if m.r.unfired {
		m.r.unfired = false
		m.r.changed.Fire()
	}
	m.t.noteHistory(m.r)
	m.r.marks.deliver(m.t.o.DB, m.r.info.ID)
}

// snapshotSink builds a table's state machine from an incoming snapshot.
type snapshotSink struct {
	*table.SnapshotLoader

	t *Tables
	r *replica
}

func (t *Tables) arrive(r *replica) rafthost.SnapshotSink {
	return snapshotSink{table.NewSnapshotLoader(t.o.DB, r.info.ID), t, r}
}

// Done implements rafthost.SnapshotSink.
func (a snapshotSink) Done() error {
	a.t.configure(a.r, a.SnapshotLoader.Machine())
	return nil
}

// Machine implements rafthost.SnapshotSink.
func (a snapshotSink) Machine() (rafthost.Machine, error) {
	m := a.SnapshotLoader.Machine()
	a.r.table.Load().Leave()
	m.Join(a.t.budget)
	a.r.table.Store(m)
	return machine{m, a.r, a.t}, a.t.liftQuarantine(a.r)
}

// Update applies a new placement to an open table. It fails like rafthost.Host.SetNodes.
func (t *Tables) Update(info *wire.Table) error {
	r := t.find(info.ID)
	if r == nil || r.placement.Load().source == info {
		return nil
	}
	s := newPlacement(info)
	if err := t.o.Host.SetNodes(uint64(info.ID), s.nodes); err != nil {
		return err
	}
	r.placement.Store(s)
	t.noteHistory(r)
	return nil
}

// Drop deletes this node's replica of a table permanently.
func (t *Tables) Drop(ctx context.Context, id api.TableID) error {
	if err := t.o.Host.Remove(ctx, uint64(id)); err != nil && !errors.Is(err, rafthost.ErrNoGroup) {
		return fmt.Errorf("drop table %s: %w", id, err)
	}
	r := t.find(id)
	t.forget(id)
	if r == nil {
		return nil
	}
	return t.liftQuarantine(r)
}

// forget unregisters a replica that the host has removed or failed to add.
func (t *Tables) forget(id api.TableID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.mu.open[id]; r != nil {
		r.table.Load().Leave()
		if r.latency.Swap(nil) != nil {
			t.histograms.Add(-1)
		}
	}
	delete(t.mu.open, id)
	delete(t.mu.histories, id)
	t.mu.order = nil
}

func (t *Tables) find(id api.TableID) *replica {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mu.open[id]
}

// Observe records a group's new raft state, and reports whether the group is an open table.
func (t *Tables) Observe(e rafthost.Event) bool {
	r := t.find(api.TableID(e.Group))
	if r == nil {
		return false
	}
	s := e.State
	r.state.Store(&s)
	r.changed.Fire()
	if s.Owns && r.upkeep.listed.Load() {
		t.acquired.Fire()
	}
	return true
}

// Local is the state of this node's replica of a table.
type Local struct {
	Name            string
	ID              api.TableID
	State           rafthost.State
	Leader          string // node of the known leader, or ""
	Commit, Applied uint64
	Frontier        uint64        // highest commit index announced by a leader
	Moved           time.Duration // when Applied last moved, on the host's clock
}

func (r *replica) local() Local {
	s := *r.state.Load()
	return Local{
		Name:     r.info.Name,
		ID:       r.info.ID,
		State:    s,
		Leader:   r.node(s.Lead),
		Applied:  r.gauge.Applied.Load(),
		Commit:   r.gauge.Commit.Load(),
		Frontier: r.gauge.Frontier.Load(),
		Moved:    time.Duration(r.gauge.Moved.Load()),
	}
}

// Local returns the state of this node's replica of a table, or false if there is none.
func (t *Tables) Local(id api.TableID) (Local, bool) {
	r := t.find(id)
	if r == nil {
		return Local{}, false
	}
	return r.local(), true
}

// Len returns how many replicas are here.
func (t *Tables) Len() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.mu.open)
}

// All returns the states of all local replicas, sorted by table id.
func (t *Tables) All() []Local {
	order := t.ordered()
	out := make([]Local, len(order))
	for i, r := range order {
		out[i] = r.local()
	}
	return out
}

// ordered returns the replicas sorted by table id. The slice is shared and must not be modified.
func (t *Tables) ordered() []*replica {
	t.mu.RLock()
	order := t.mu.order
	t.mu.RUnlock()
	if order != nil {
		return order
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.order = make([]*replica, 0, len(t.mu.open))
	for _, r := range t.mu.open {
		t.mu.order = append(t.mu.order, r)
	}
	slices.SortFunc(t.mu.order, func(a, b *replica) int { return cmp.Compare(a.info.ID, b.info.ID) })
	return t.mu.order
}

// HandOver gives a table that this node owns to another node and returns once
// this one does not lead it any more. Errors: ErrBehind and those of
// rafthost.Host.Transfer.
func (t *Tables) HandOver(ctx context.Context, id api.TableID, node string) error {
	r := t.find(id)
	if r == nil {
		return rafthost.ErrNoGroup
	}
	to, err := t.target(ctx, r, node)
	if err != nil {
		return err
	}
	t.saveClock(ctx, r)
	if defects.On(t.o.Hold > 0) {
		r.held.Store(true)
		defer r.held.Store(false)
		sleep.For(ctx, t.o.Hold)
	}
	return t.o.Host.Transfer(ctx, uint64(id), to)
}

// target returns the id of node's replica, or ErrBehind if it cannot take the table over.
func (t *Tables) target(ctx context.Context, r *replica, node string) (uint64, error) {
	if defects.On(t.o.AnyTarget) {
		for id, n := range r.placement.Load().nodes {
			if n == node {
				return id, nil
			}
		}
	}
	if t.o.IsQuarantined != nil && t.o.IsQuarantined(r.info.ID, node) {
		return 0, ErrBehind
	}
	to, err := t.o.Host.CaughtUpVoter(ctx, uint64(r.info.ID), node, Reach)
	if err == nil && to == 0 {
		err = ErrBehind
	}
	return to, err
}
