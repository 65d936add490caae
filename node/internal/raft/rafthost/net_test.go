package rafthost_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

// testCluster runs three nodes in one goroutine. The test controls every message, tick and pass.
type testCluster struct {
	*testing.T
	now    time.Duration
	nodes  []*node
	groups []uint64
	defect rafthost.Defect
	// restless disables quiescing.
	restless bool
	vital    bool
	defers   bool // rafthost.Options.Defers
	// drop decides about each message; nil: all arrive.
	drop func(from, to string, m raftwire.RaftMessage) bool
	// sent sees each batch when it leaves.
	sent func(n *node, batch []byte)
	// prefer is rafthost.Options.Prefer.
	prefer func(group uint64, node string) uint64
	// logBytes bounds each log; 0: the default.
	logBytes int64
	// mayDiverge records divergences. Otherwise they fail the test.
	mayDiverge bool
}

type node struct {
	f        *testCluster
	id       string
	at       int // 1 to 3
	starts   uint64
	fs       *vfs.MemFS
	db       *store.DB
	stepper  *rafthost.Stepper
	machines map[uint64]*machine
	gauges   map[uint64]*rafthost.Gauge
	state    map[uint64]rafthost.State
	events   []rafthost.Event
	out      []envelope
	owed     []rafthost.Shipment
	diverged []rafthost.Divergence
	passing  bool
	hosted   bool // a host makes its passes
	spare    bool // the answer of rafthost.Options.Spare
}

type envelope struct {
	to    string
	batch []byte
}

// machine remembers what it applied, in memory and in the database.
type machine struct {
	group   uint64
	applied []rafthost.Entry
	fail    func(data string) // called for each entry; may panic
	err     error             // of each Apply
	cut     string            // the batch ends after this text
	last    string            // applied
	look    func()            // called by Committed
	visited int               // rows so far, by costly entries
	visit   func()            // called for each
	written []byte            // if set, the value that each is given
	run     store.Run         // if set, each entry adds it to its batch
}

// Apply implements rafthost.Machine. The data is an id and a text; the answer includes the entry's index.
func (m *machine) Apply(b *store.Batch, e rafthost.Entry) (id [16]byte, answer any, err error) {
	if m.err != nil {
		return id, nil, m.err
	}
	m.applied = append(m.applied, e)
	if len(e.Data) == 0 {
		return id, nil, nil
	}
	copy(id[:], e.Data)
	text := string(e.Data[16:])
	m.last = text
	if m.fail != nil {
		m.fail(text)
	}
	if m.run != nil {
		b.SetRun(m.run)
	}
	for i := 0; strings.HasPrefix(text, "costly") && i < costlyRows && err == nil; i++ {
		key := binary.BigEndian.AppendUint64(store.GroupKey(m.group, store.SubPast), uint64(i))
		if m.written != nil {
			b.Set(key, m.written)
		} else {
			_, _, err = b.Get(key)
		}
		m.visited++
		if m.visit != nil {
			m.visit()
		}
	}
	b.Set(binary.BigEndian.AppendUint64(store.GroupKey(m.group, store.SubState), e.Index), e.Data)
	return id, fmt.Sprintf("%s at %d", text, e.Index), err
}

// Flush implements rafthost.Machine.
func (m *machine) Flush(*store.Batch) {}

// Committed implements rafthost.Machine.
func (m *machine) Committed() {
	if m.look != nil {
		m.look()
	}
}

// Cut implements rafthost.Cutter.
func (m *machine) Cut() bool { return m.cut != "" && m.last == m.cut }

// texts are the applied texts in order.
func (m *machine) texts() []string {
	var out []string
	for _, e := range m.applied {
		if len(e.Data) > 0 {
			out = append(out, string(e.Data[16:]))
		}
	}
	return out
}

// Send implements rafthost.Sender.
func (n *node) Send(to string, batch []byte) {
	if n.f.sent != nil {
		n.f.sent(n, batch)
	}
	n.out = append(n.out, envelope{to, batch})
}

// replica is the raft id of a group's replica on the node numbered at.
func replica(group uint64, at int) uint64 { return group*10 + uint64(at) }

func newTestCluster(t *testing.T, groups ...uint64) *testCluster {
	t.Helper()
	return newClusterWithDefect(t, rafthost.NoDefect, groups...)
}

func newClusterWithDefect(t *testing.T, defect rafthost.Defect, groups ...uint64) *testCluster {
	t.Helper()
	return (&testCluster{T: t, groups: groups, defect: defect}).start()
}

func newRestless(t *testing.T, groups ...uint64) *testCluster {
	t.Helper()
	return (&testCluster{T: t, groups: groups, restless: true}).start()
}

func (f *testCluster) start() *testCluster {
	f.Helper()
	if f.defect != rafthost.NoDefect {
		tier.SkipWithoutFaults(f)
	}

	for at := 1; at <= 3; at++ {
		n := &node{f: f, id: fmt.Sprint("n", at), at: at, fs: vfs.NewCrashableMem()}
		f.nodes = append(f.nodes, n)
		n.open()
	}
	f.Cleanup(func() {
		for _, n := range f.nodes {
			n.stepper.Stop()
			f.check(n.db.Close())
		}
	})
	return f
}

func (f *testCluster) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// options describe a group's replica on this node.
func (n *node) options(group uint64) rafthost.GroupOptions {
	o := rafthost.GroupOptions{
		Group: group, Replica: replica(group, n.at), Nodes: map[uint64]string{},
		Machine: n.machines[group], Gauge: n.gauges[group], NeverQuiesce: n.f.restless, Vital: n.f.vital,
		Frees:  func(data []byte) bool { return bytes.Contains(data, []byte("delete")) },
		Arrive: func() rafthost.SnapshotSink { return &arriving{n: n, m: &machine{group: group}} },
	}
	for at := 1; at <= 3; at++ {
		o.Nodes[replica(group, at)] = fmt.Sprint("n", at)
		o.Voters = append(o.Voters, replica(group, at))
	}
	return o
}

// open starts the node on its file system.
func (n *node) open() {
	n.f.Helper()
	var err error
	n.db, err = store.Open("db", store.Options{FS: n.fs})
	n.f.check(err)
	n.starts++
	var diverged func([]rafthost.Divergence) error
	if n.f.mayDiverge {
		diverged = n.noteDivergences
	}
	n.stepper, err = rafthost.NewStepper(rafthost.Options{
		Diverged: diverged,
		DB:       n.db, Start: n.starts, Defers: n.f.defers, Sender: n, Defect: n.f.defect, Shipper: n, LogBytes: n.f.logBytes, Prefer: n.f.prefer,
		Spare: func(int) bool { return n.spare }, Clock: func() time.Duration { return n.f.now },
		Events: func(e rafthost.Event) {
			n.events = append(n.events, e)
			n.state[e.Group] = e.State
		},
	})
	n.f.check(err)
	n.machines, n.gauges, n.state = map[uint64]*machine{}, map[uint64]*rafthost.Gauge{}, map[uint64]rafthost.State{}
	for _, g := range n.f.groups {
		n.machines[g], n.gauges[g] = &machine{group: g}, &rafthost.Gauge{}
		n.f.check(n.stepper.Add(n.options(g)))
	}
}

// crash restarts the node from its synced data.
func (n *node) crash() {
	n.f.Helper()
	after := n.fs.CrashClone(vfs.CrashCloneCfg{})
	n.stepper.Stop()
	n.f.check(n.db.Close())
	n.fs, n.out, n.owed = after, nil, nil
	n.open()
}

func (n *node) pass() {
	n.f.Helper()
	n.passing = true
	n.f.check(n.stepper.Pass(n.f.now))
	n.passing = false
	n.f.check(n.stepper.CheckInvariants())
}

// settle makes passes and delivers messages until nothing moves.
func (f *testCluster) settle() {
	f.Helper()
	for range 1000 {
		moved := false
		for _, n := range f.nodes {
			n.stepper.RunCampaigns(f.now)
			if n.stepper.Dirty() {
				n.pass()
				moved = true
			}
		}
		for _, n := range f.nodes {
			out := n.out
			n.out = nil
			for _, p := range out {
				moved = true
				f.deliver(n, p)
			}
		}
		if !moved {
			return
		}
	}
	f.Fatal("it never settles")
}

func (f *testCluster) deliver(from *node, p envelope) {
	f.Helper()
	to := f.node(p.to)
	f.check(raftwire.DecodeRaft(p.batch, func(m raftwire.RaftMessage) {
		if f.drop == nil || !f.drop(from.id, p.to, m) {
			to.stepper.Receive(from.id, m)
		}
	}))
}

func (f *testCluster) node(id string) *node {
	i := slices.IndexFunc(f.nodes, func(n *node) bool { return n.id == id })
	return f.nodes[i]
}

// tick moves every clock by one and settles.
func (f *testCluster) tick() {
	f.Helper()
	f.now += 100 * time.Millisecond
	for _, n := range f.nodes {
		n.stepper.Tick()
	}
	f.settle()
}

// elect makes the node numbered at lead all groups.
func (f *testCluster) elect(at int) *node {
	f.Helper()
	f.settle()
	n := f.nodes[at-1]
	for _, g := range f.groups {
		n.stepper.Campaign(g)
	}
	f.settle()
	for _, g := range f.groups {
		if !n.state[g].Owns {
			f.Fatalf("%s campaigned and is %+v in group %d", n.id, n.state[g], g)
		}
	}
	return n
}

// isolate cuts a node off.
func (f *testCluster) isolate(id string) {
	f.drop = func(from, to string, _ raftwire.RaftMessage) bool { return from == id || to == id }
}

// another ticks until a node other than the given one owns a group.
func (f *testCluster) another(group uint64, than *node) *node {
	f.Helper()
	for range 200 {
		f.tick()
		for _, n := range f.nodes {
			if n != than && n.state[group].Owns {
				return n
			}
		}
	}
	f.Fatal("no other replica was elected")
	return nil
}

// reply records the result of a proposal, read or transfer.
type reply struct {
	answer any
	err    error
	times  int
}

func (r *reply) done(answer any, err error) { r.answer, r.err, r.times = answer, err, r.times+1 }

func (r *reply) ended(err error) { r.done(nil, err) }

// propose gives a node's replica a text under an id that is the text's start.
func (n *node) propose(group uint64, text string) *reply {
	var id [16]byte
	copy(id[:], text)
	return n.proposeAs(group, id, text)
}

func (n *node) proposeAs(group uint64, id [16]byte, text string) *reply {
	r := &reply{}
	n.stepper.Propose(group, id, append(id[:], text...), r.done)
	return r
}

func (n *node) read(group uint64) *reply {
	r := &reply{}
	n.stepper.Read(group, r.ended)
	return r
}

func (n *node) transfer(group uint64, to *node) *reply {
	r := &reply{}
	n.stepper.Transfer(group, replica(group, to.at), r.ended)
	return r
}

// checkReply checks that exactly one reply came, with the error want, which may be nil.
func (f *testCluster) checkReply(what string, r *reply, want error) {
	f.Helper()
	//nolint:errorlint // the very error: it is not wrapped
	if r.times != 1 || r.err != want {
		f.Errorf("%s ended %d times, last with %v: want %v", what, r.times, r.err, want)
	}
}

func (f *testCluster) open(what string, r *reply) {
	f.Helper()
	if r.times != 0 {
		f.Errorf("%s has ended already, with %v", what, r.err)
	}
}

// message builds a message from a peer.
func message(t pb.MessageType, group, from, to, term uint64) raftwire.RaftMessage {
	return raftwire.RaftMessage{Group: group, Message: &pb.Message{Type: t.Enum(), From: &from, To: &to, Term: &term}}
}
