package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/observe/overview"
	"tidal/node/internal/ops/admin"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/sys/pace"
)

var (
	errAway  = errors.New("nobody answers there")
	errEnded = errors.New("the node ended")
)

// harness is a cluster of whole memberships in one bubble of virtual time: real
// hosts, groups, tables and disks, and a network that calls functions.
type harness struct {
	*testing.T
	ids   []string
	nodes map[string]*node
	mu    struct {
		sync.Mutex
		at         map[string]string // URL to node
		block      func(from, to string, m wire.Method) bool
		lose       func(from string, m wire.Method) bool        // the answer to a call
		loseBySize func(to string, request, answer []byte) bool // likewise
	}
}

// node is one node, running or not.
type node struct {
	bed         *harness
	id          string
	members     map[string]string
	advertise   string
	zone        string
	join        []string
	wiped       byte        // number of lost disks
	unproven    bool        // the proof of the address is switched off
	part        bool        // a cluster without some members has the others alone as voters
	mute        atomic.Bool // it sends no heartbeats
	sluggish    atomic.Bool // its heartbeats report overload and a slow pass
	lenient     bool        // it lets older disks in
	frozen      atomic.Bool // it reaches nobody, and measures no silence
	noFrontier  bool        // it ignores the commit indexes that leaders announce
	predecessor api.ClusterID
	onlyLevel1  bool // it supports only feature level 1
	starts      uint32
	fs          *vfs.MemFS

	run *running // nil while it does not run
}

// running is one incarnation.
type running struct {
	n        *node
	who      identity.Identity
	db       *store.DB
	host     *rafthost.Host
	tables   *owner.Tables
	receiver *rafthost.Receiver
	cluster  *cluster.Cluster
	admin    *admin.Admin
	overview *overview.Overview
	ctx      context.Context //nolint:containedctx // ends with the incarnation
	stop     func()
	calls    sync.RWMutex                // read-locked during a call, to keep the disk open
	fenced   atomic.Pointer[fenceReport] // nil unless fenced

	mu struct {
		sync.Mutex
		peers map[string]string
		heard map[string]time.Time
		met   map[string]api.Incarnation

		events []api.Event
	}
	nudge chan struct{}
}

// inBubble runs f on a cluster of a, b and c that does not run yet.
func inBubble(t *testing.T, f func(b *harness)) {
	t.Helper()
	inBubbleOf(t, []string{"a", "b", "c"}, f)
}

func inBubbleOf(t *testing.T, ids []string, f func(b *harness)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := &harness{T: t, ids: ids, nodes: map[string]*node{}}
		b.mu.at = map[string]string{}
		for _, id := range b.ids {
			b.mu.at["http://"+id] = id
			b.nodes[id] = &node{bed: b, id: id, advertise: "http://" + id, members: map[string]string{}, fs: vfs.NewCrashableMem()}
			for _, m := range b.ids {
				b.nodes[id].members[m] = "http://" + m
			}
		}
		defer func() {
			for _, n := range b.nodes {
				n.kill()
			}
		}()
		f(b)
	})
}

func (b *harness) check(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *harness) start(ids ...string) {
	b.Helper()
	for _, id := range ids {
		b.nodes[id].start()
	}
}

func (n *node) start() {
	n.bed.Helper()
	check := n.bed.check
	n.starts++
	r := &running{n: n, nudge: make(chan struct{}, 1)}
	r.mu.heard, r.mu.met = map[string]time.Time{}, map[string]api.Incarnation{}
	var err error
	r.db, err = store.Open("db", store.Options{FS: n.fs})
	check(err)
	r.who, err = identity.Load(r.db, "prod", n.id, api.DiskID{n.id[0], n.wiped}, 6+n.starts)
	check(err)
	log := slog.New(slog.DiscardHandler)
	r.receiver, err = rafthost.NewReceiver(rafthost.ReceiverOptions{
		DB: r.db, Dir: "staging", Pace: pace.New(0).WaitToReceive, Priority: allPlanned, Log: log,
	})
	check(err)
	outbox := rafthost.NewOutbox(rafthost.OutboxOptions{
		DB: r.db, Carrier: sender{r}.carry, Pace: pace.New(0).WaitToSend, Priority: allPlanned, Resumable: func() bool { return false }, Log: log,
	})
	prefer := func(group uint64, node string) uint64 { return r.cluster.Preference(group, node) }
	var diverged func([]rafthost.Divergence) error // Without it, a divergence fails the test.
	if n.lenient {
		diverged = func(found []rafthost.Divergence) error { return r.cluster.Gate.Diverged(found) }
	}
	s, err := rafthost.NewStepper(rafthost.Options{DB: r.db, Diverged: diverged, Sender: sender{r}, Shipper: outbox, Prefer: prefer, Memo: func(b *store.Batch) { r.cluster.Roster.WriteProgress(b) }, Events: func(e rafthost.Event) {
		r.tables.Observe(e)
		r.cluster.Observe(e)
	}})
	check(err)
	r.host = rafthost.NewHost(s, 0)
	r.tables = owner.New(owner.Options{Node: n.id, DB: r.db, Host: r.host})
	var levels api.Levels
	if n.onlyLevel1 {
		levels = api.Levels{Min: 1, Max: 1}
	}
	r.cluster = cluster.New(cluster.Options{
		Levels: levels,
		Node:   n.id, Name: "prod", Members: n.members, Join: n.join, Advertise: n.advertise, Zone: n.zone, Version: "test", Identity: r.who, Predecessor: n.predecessor,
		DB: r.db, Host: r.host, Tables: r.tables, Net: network{r},
		Quarantined: func() (fenced []api.TableID) {
			for _, l := range r.tables.Quarantined() {
				fenced = append(fenced, l.ID)
			}
			return fenced
		},
		Log: log, NoAddressProof: n.unproven, PartVoters: n.part, AdmitOlder: n.lenient, NoFrontier: n.noFrontier, Events: r.event,
	})
	r.admin = admin.New(n.id, r.cluster, r.host, r.db)
	r.overview = overview.New(overview.Options{
		Node: n.id, Metadata: r.cluster.Metadata, Peers: r.cluster.Peers, Placement: r.cluster.Placement, Directory: r.cluster.Directory(),
		Opened: r.cluster.Metadata.Opened(), Head: r.cluster.Head, Call: network{r}.Call, Positions: r.tables.Positions, Events: r.event,
		Watches: func(func(api.TableID, int64, int64)) {},
	})
	r.cluster.Handle(wire.MethodPositions, r.overview.AnswerPositions)
	ctx, cancel := context.WithCancelCause(n.bed.Context())
	r.ctx = ctx
	var wg sync.WaitGroup
	run := func(f func(context.Context) error) {
		wg.Go(func() {
			if err := f(ctx); err != nil && ctx.Err() == nil {
				n.bed.Errorf("node %s: %v", n.id, err)
			}
		})
	}
	run(r.host.Run)
	run(func(ctx context.Context) error { return outbox.Run(ctx, r.host) })
	run(r.cluster.Run)
	run(r.overview.Run)
	run(r.tables.Maintain)
	run(r.beat)
	r.stop = func() {
		cancel(errEnded)
		wg.Wait()
		r.calls.Lock() // for good
		check(r.db.Close())
	}
	n.bed.mu.Lock()
	defer n.bed.mu.Unlock()
	n.run = r
}

func (r *running) event(e api.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.events = append(r.mu.events, e)
}

// kill ends the node as a crash of the machine does: with what was synced.
func (n *node) kill() {
	n.bed.mu.Lock()
	r := n.run
	n.run = nil
	n.bed.mu.Unlock()
	if r == nil {
		return
	}
	after := n.fs.CrashClone(vfs.CrashCloneCfg{})
	r.stop()
	n.fs = after
}

// reach returns the incarnation of a node that runs and is not cut off, or nil.
func (b *harness) reach(from, to string, m wire.Method) *running {
	b.mu.Lock()
	defer b.mu.Unlock()
	if (b.mu.block != nil && b.mu.block(from, to, m)) || b.nodes[from].frozen.Load() || b.nodes[to].frozen.Load() {
		return nil
	}
	at, there := b.nodes[from].run, b.nodes[to].run
	if at == nil || at.fenced.Load() != nil || there == nil || there.fenced.Load() != nil {
		return nil
	}
	return there
}

// finds reports whether a node answers at an address that this one knows of it.
func (r *running) finds(id string) bool {
	r.mu.Lock()
	known := append(r.cluster.Roster.Addresses(id), r.mu.peers[id])
	r.mu.Unlock()
	b := r.n.bed
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(known, func(url string) bool { return b.mu.at[url] == id })
}

func (b *harness) block(f func(from, to string, m wire.Method) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.block = f
}

func (b *harness) lose(f func(from string, m wire.Method) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.lose = f
}

func (b *harness) loses(from string, m wire.Method) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.lose != nil && b.mu.lose(from, m)
}

func (b *harness) loseBySize(f func(to string, request, answer []byte) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.loseBySize = f
}

func (b *harness) losesBySize(to string, request, answer []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.loseBySize != nil && b.mu.loseBySize(to, request, answer)
}

func (b *harness) isolate(id string) {
	b.block(func(from, to string, _ wire.Method) bool { return (from == id) != (to == id) })
}

func (b *harness) listen(url, id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.at[url] = id
}

// network is a node's Net.
type network struct{ r *running }

// meet has two incarnations say hello to each other.
func (r *running) meet(to *running, kind wire.ConnKind) error {
	if err := to.judge(r.cluster.Gate.Hello(kind)); err != nil {
		r.fenceIfWrongDisk(to, err)
		return refusal{err}
	}
	err := r.judge(to.cluster.Gate.Hello(kind))
	to.fenceIfWrongDisk(r, err)
	return err
}

// refusal is the error of a hello that the remote has refused.
type refusal struct{ error }

func (r refusal) Verdict() *api.Error { return api.AsError(r.error) }

// fenceReport is a member's report that fences a node.
type fenceReport struct {
	by  *running
	why *api.Error
}

// fenceIfWrongDisk fences a node whose disk was refused.
func (r *running) fenceIfWrongDisk(by *running, err error) {
	if why, _ := errors.AsType[*api.Error](err); why != nil && why.Code == api.CodeWrongDisk && r.fenced.CompareAndSwap(nil, &fenceReport{by, why}) {
		r.cluster.Gate.Fenced(by.who.Incarnation, why)
	}
}

// talks reports whether two nodes admit each other.
func (r *running) talks(to *running) bool {
	return to.cluster.Gate.Admit(r.cluster.Gate.Hello(wire.ConnRaft)) == nil && r.cluster.Gate.Admit(to.cluster.Gate.Hello(wire.ConnRaft)) == nil
}

func (r *running) judge(remote wire.Hello) error {
	err := r.cluster.Gate.Admit(remote)
	if e, ok := errors.AsType[*api.Error](err); ok {
		r.cluster.Gate.Refused(remote, e)
	}
	return err
}

func (w network) Call(ctx context.Context, id string, m wire.Method, payload []byte) ([]byte, error) {
	to := w.r.n.bed.reach(w.r.n.id, id, m)
	if to == nil || !w.r.finds(id) {
		return nil, errAway
	}
	if err := w.r.meet(to, wire.ConnCall); err != nil {
		return nil, err
	}
	answer, err := to.serve(ctx, w.r.cluster.Gate.Hello(wire.ConnCall), m, payload)
	if w.r.n.bed.loses(w.r.n.id, m) || w.r.n.bed.losesBySize(id, payload, answer) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return answer, err
}

// serve answers a call until its caller gives up or the node ends.
func (r *running) serve(ctx context.Context, from wire.Hello, m wire.Method, payload []byte) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	var b []byte
	err := r.asked(func() (err error) {
		b, err = r.cluster.Call(ctx, from, m, payload)
		return err
	})
	if r.ctx.Err() != nil {
		return nil, errAway
	}
	return b, err
}

// asked runs a request on the node, unless it has stopped.
func (r *running) asked(f func() error) error {
	if !r.calls.TryRLock() {
		return errAway
	}
	defer r.calls.RUnlock()
	return f()
}

func (w network) CallAddress(ctx context.Context, url string, m wire.Method, payload []byte) (wire.Hello, []byte, error) {
	bed := w.r.n.bed
	bed.mu.Lock()
	id := bed.mu.at[url]
	bed.mu.Unlock()
	if id == "" {
		return wire.Hello{}, nil, errAway
	}
	to := bed.reach(w.r.n.id, id, m)
	if to == nil {
		return wire.Hello{}, nil, errAway
	}
	if err := w.r.meet(to, wire.ConnCall); err != nil {
		return wire.Hello{}, nil, err
	}
	hello := to.cluster.Gate.Hello(wire.ConnCall)
	if m == 0 {
		return hello, nil, nil
	}
	b, err := to.serve(ctx, w.r.cluster.Gate.Hello(wire.ConnCall), m, payload)
	return hello, b, err
}

func (w network) SetPeers(addresses map[string]string) {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	w.r.mu.peers = addresses
}

func (w network) Nudge() {
	select {
	case w.r.nudge <- struct{}{}:
	default:
	}
}

func (w network) Heard(id string) (api.Incarnation, time.Time) {
	w.r.mu.Lock()
	defer w.r.mu.Unlock()
	if w.r.n.frozen.Load() && !w.r.mu.heard[id].IsZero() {
		w.r.mu.heard[id] = time.Now()
	}
	return w.r.mu.met[id], w.r.mu.heard[id]
}

func (w network) Refusal(id string) *api.Error {
	if out := w.r.fenced.Load(); out != nil && out.by.n.id == id {
		return out.why
	}
	return nil
}

// beat sends heartbeats to the peers that can be dialled.
func (r *running) beat(ctx context.Context) error {
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()
	connected := map[string]*running{}
	for {
		r.mu.Lock()
		peers := maps.Clone(r.mu.peers)
		r.mu.Unlock()
		for _, id := range slices.Sorted(maps.Keys(peers)) {
			to := r.n.bed.reach(r.n.id, id, 0)
			if to == nil || !r.finds(id) || r.meet(to, wire.ConnRaft) != nil {
				if old := connected[id]; old != nil {
					r.cluster.Down(id, old.who.Incarnation, false, errAway)
				}
				delete(connected, id)
				continue
			}
			full := connected[id] != to
			connected[id] = to
			if full {
				r.cluster.Up(to.cluster.Gate.Hello(wire.ConnRaft))
				to.cluster.Up(r.cluster.Gate.Hello(wire.ConnRaft))
			}
			hb := r.cluster.Beat(id, full)
			if r.n.sluggish.Load() {
				hb.Overloaded, hb.Age = true, 500*time.Millisecond
			}
			// Drop messages sent after the crash.
			if !r.n.mute.Load() && r.n.bed.reach(r.n.id, id, 0) == to {
				to.hear(r.who.Incarnation, hb)
			}
		}
		select {
		case <-t.C:
		case <-r.nudge:
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *running) hear(from api.Incarnation, hb *wire.Heartbeat) {
	r.mu.Lock()
	r.mu.heard[from.Node], r.mu.met[from.Node] = time.Now(), from
	r.mu.Unlock()
	r.cluster.Heartbeat(from, hb)
}

// sender carries raft messages.
type sender struct{ r *running }

func (s sender) Send(id string, batch []byte) {
	if to := s.r.n.bed.reach(s.r.n.id, id, 0); to != nil && s.r.finds(id) && s.r.talks(to) {
		to.cluster.Roster.NotePass(s.r.who.Incarnation, raftwire.RaftPass(batch))
		to.host.Deliver(s.r.n.id, s.r.who.Incarnation.Start, batch)
	}
}

// carry brings a snapshot to a node.
func (s sender) carry(ctx context.Context, id string, next func() ([]byte, error), _ func(uint64) error) error {
	to := s.r.n.bed.reach(s.r.n.id, id, 0)
	if to == nil {
		return errAway
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(to.ctx, cancel)()
	return to.receiver.Receive(ctx, s.r.n.id, to.host, inbound(next))
}

// inbound is the receiving end of a connection that never breaks.
type inbound func() ([]byte, error)

func (in inbound) Next() ([]byte, error) { return in() }
func (inbound) Ready(uint64) error       { return nil }
func (inbound) Close()                   {}

// within waits for a condition, and returns how long that took.
func (b *harness) within(d time.Duration, what string, f func() bool) time.Duration {
	b.Helper()
	begun := time.Now()
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for !f() {
		if time.Since(begun) > d {
			b.Fatalf("%s: not within %v; %s", what, d, b.say())
		}
		<-t.C
	}
	return time.Since(begun)
}

// never checks that a condition stays false for a time.
func (b *harness) never(d time.Duration, what string, f func() bool) {
	b.Helper()
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for begun := time.Now(); time.Since(begun) < d; <-t.C {
		if f() {
			b.Fatalf("%s after %v; %s", what, time.Since(begun), b.say())
		}
	}
}

func (b *harness) say() string {
	s := ""
	for _, id := range b.ids {
		if r := b.nodes[id].run; r != nil {
			s += fmt.Sprintf("%s: formed %t, leased %t, waits for %q, outcast %v; ", id, r.cluster.Formed(), r.cluster.Lease.Held(), r.cluster.Lease.Waiting(), r.cluster.Gate.Fence())
		}
	}
	return s
}

func (b *harness) at(id string) *running {
	b.Helper()
	if b.nodes[id].run == nil {
		b.Fatalf("node %s does not run", id)
	}
	return b.nodes[id].run
}

// reasons lists the reasons that a node is not ready.
func (r *running) reasons() []api.Reason {
	in := ready.Input{Phase: ready.Serving}
	r.cluster.Replicas.Ready(&in)
	return ready.Reasons(in)
}

// leased waits until nodes have their leases.
func (b *harness) leased(ids ...string) {
	b.Helper()
	for _, id := range ids {
		b.within(20*time.Second, "the lease of "+id, b.at(id).cluster.Lease.Held)
	}
}

// up starts all nodes and waits for their leases.
func (b *harness) up() {
	b.Helper()
	b.start(b.ids...)
	b.leased(b.ids...)
}

// metaLeader returns the node that leads the meta group.
func (b *harness) metaLeader() string {
	b.Helper()
	lead := ""
	b.within(20*time.Second, "a meta leader", func() bool {
		for _, id := range b.ids {
			if r := b.nodes[id].run; r != nil && r.cluster.Status().MetaLeader == id {
				lead = id
			}
		}
		return lead != ""
	})
	return lead
}

func (r *running) holds(node string) bool {
	_, ok := r.cluster.View().Lease(node)
	return ok
}

func (network) CannotLook(string) bool { return false }

func allPlanned(uint64, uint64) pace.Priority { return pace.Planned }
