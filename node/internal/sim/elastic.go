package sim

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

// membersGroup is a table with the voters and learners of the metadata group. Clients write to it like any
// other, which exposes a promotion or demotion that loses an entry.
const membersGroup = uint64(api.MetaGroup)

// elastic derives the rosters of a run from the real metadata, which an operator and the real
// balancer change.
type elastic struct {
	w       *world
	state   *meta.State
	index   uint64
	disks   int
	leased  map[string]time.Duration // when each member last had a lease
	bytes   map[api.TableID]int64
	ordered map[api.TableID]int // the replica count that the operator has last set
	terms   map[uint64]uint64   // by group: the latest term that had an owner
}

// newElastic founds a cluster on the first nodes, and creates the tables and their rosters.
func newElastic(w *world) *elastic {
	e := &elastic{
		w: w, leased: map[string]time.Duration{}, bytes: map[api.TableID]int64{}, ordered: map[api.TableID]int{}, terms: map[uint64]uint64{},
	}
	founders := w.nodes[:pick(w, w.plan.sizes...)]
	f := wire.Formation{ClusterID: api.ClusterID{1}, Level: wire.LevelScale}
	for _, n := range founders {
		f.Members = append(f.Members, e.emptyDisk(n))
	}
	e.state, _ = meta.Load(func(func(k, v []byte) bool) {}) // no record, no error
	if _, err := e.state.Genesis(f); err != nil {
		w.check.violation("found the cluster: %v", err)
	}
	e.submit(wire.MetaCommand{Kind: wire.MetaSetBalancing, Balancing: wire.Balancing{RepairAfter: pick(w, 100*time.Millisecond, 600*time.Millisecond)}})
	for _, g := range w.groups {
		if id := api.TableID(g); g != membersGroup {
			e.ordered[id], e.bytes[id] = min(pick(w, w.plan.sizes...), len(founders)), pick[int64](w, 0, 1<<30)
			e.submit(wire.MetaCommand{
				Kind: wire.MetaCreateTable, Name: "t" + strconv.FormatUint(g, 10), Wanted: e.ordered[id], Nodes: w.plan.nodes[:e.ordered[id]],
			})
		}
		r := e.roster(g)
		r.first, r.sizes = r.wanted(), map[int]bool{len(r.nodes): true}
		w.rosters[g] = r
	}
	return e
}

func (e *elastic) emptyDisk(n *node) wire.Founder {
	e.disks++
	return wire.Founder{Node: n.name, Disk: api.DiskID{byte(e.disks), byte(e.disks >> 8)}, Address: n.name, Zone: pick(e.w, "x", "y", "z")}
}

func (e *elastic) node(name string) *node { return e.w.nodes[slices.Index(e.w.plan.nodes, name)] }

// submit applies a command on the current layout.
func (e *elastic) submit(c wire.MetaCommand) wire.MetaAnswer {
	c.Layout = e.state.View().Layout()
	return e.apply(&c)
}

// apply applies a command, and has the nodes open and drop replicas accordingly.
func (e *elastic) apply(c *wire.MetaCommand) wire.MetaAnswer {
	e.index++
	res, err := e.state.Apply(e.index, wire.AppendMetaCommand(nil, c))
	if err != nil {
		e.w.check.violation("metadata: %v", err)
	}
	e.w.trace("meta %s %s%s %v %v: %+v", c.Kind, c.Incarnation.Node, c.Lease.Incarnation.Node, c.Nodes, c.Placements, res.Answer)
	for _, g := range slices.Sorted(maps.Keys(e.w.rosters)) {
		e.updateRoster(g)
	}
	return res.Answer
}

// roster returns a group's replicas by the metadata. A retired member has none: it shuts down.
func (e *elastic) roster(group uint64) *roster {
	r, v := &roster{nodes: map[uint64]*node{}}, e.state.View()
	if t, isTable := v.Table(api.TableID(group)); isTable {
		for _, x := range t.Replicas {
			r.nodes[x.ID] = e.node(x.Node)
			if x.Leaving {
				r.leaving = append(r.leaving, x.ID)
			} else if !x.Voter {
				r.joining = append(r.joining, x.ID)
			}
		}
		return r
	}
	for _, m := range v.Members {
		if !m.Retired {
			r.nodes[m.Replica] = e.node(m.Node)
		}
		switch {
		case m.Promoting:
			r.joining = append(r.joining, m.Replica)
		case m.Demoting:
			r.leaving = append(r.leaving, m.Replica)
		case !m.Voter:
			r.learners = append(r.learners, m.Replica)
		}
	}
	return r
}

func (e *elastic) updateRoster(group uint64) {
	w, was, now := e.w, e.w.rosters[group], e.roster(group)
	now.first, now.sizes = was.first, was.sizes
	if was.changing() && !now.changing() {
		w.report.Moves++
		now.sizes = map[int]bool{}
	}
	now.sizes[len(now.wanted())] = true
	w.rosters[group] = now
	w.publishRoster(group)
	for _, n := range w.nodes {
		switch {
		case n.stepper == nil || was.on(n) == now.on(n):
		case now.on(n) == 0:
			delete(n.gauges, group)
			n.runCrashable(func() error { return n.stepper.Remove(group) })
		default:
			n.runCrashable(func() error { return n.add(n.stepper, group) })
		}
	}
}

// reconcile takes a group's next step. It skips a deposed owner, which no quorum would confirm.
func (e *elastic) reconcile(group uint64, lead *node, p *rafthost.Progress) {
	if p.Term < e.terms[group] {
		return
	}
	e.terms[group] = p.Term
	e.w.checkVoterCount(group, p)
	g := groupOf(p)
	if t, isTable := e.state.View().Table(api.TableID(group)); isTable {
		g.WantTable(t)
	} else {
		g.WantMembers(e.state.View().Members)
	}
	if step := place.Next(g); !step.Report {
		lead.executeStep(group, step, g.WantVoters)
		return
	}
	e.submit(wire.MetaCommand{Kind: wire.MetaSettleTable, Table: api.TableID(group), Index: p.Applied, Voters: p.Conf.Voters, Learners: p.Conf.Learners})
	if e.w.chance(0.1) {
		e.w.after(e.w.between(0, tick/2), func() { e.w.lose(lead) })
	}
}

// operate performs a random operator action: it adds or removes nodes, cancels a removal, or sets a
// replica count. The metadata refuses many of them.
func (e *elastic) operate() {
	w, v := e.w, e.state.View()
	n, other := pick(w, w.nodes...), pick(w, w.nodes...)
	switch m, member := v.Member(n.name); {
	case !member:
		e.join(n)
	case m.Leaving && w.chance(0.5):
		e.submit(wire.MetaCommand{Kind: wire.MetaKeepNodes, Nodes: []string{n.name}})
	case w.chance(0.5):
		e.submit(wire.MetaCommand{Kind: wire.MetaRemoveNodes, Nodes: []string{n.name, pick(w, n, other).name}, Dead: !v.Live(n.name)})
	default:
		p, err := balance.Resize(e.input(), pick(w, v.Tables...).ID, pick(w, w.plan.sizes...))
		if err == nil && e.submit(wire.MetaCommand{Kind: wire.MetaPlaceReplicas, Placements: []wire.Placement{p}}).Code == "" {
			e.ordered[p.Table] = p.Wanted
		}
	}
}

// join admits a node. In place of a lost one a new machine joins, and another may be lost.
func (e *elastic) join(n *node) {
	e.submit(wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: e.emptyDisk(n)})
	e.leased[n.name] = e.w.now
	if n == e.w.lost {
		e.w.lost = nil
		if n.stepper == nil {
			n.start()
		}
	}
}

// lead is the metadata leader's loop. Once the faults end all machines join, so that every
// removal and repair can finish.
func (e *elastic) lead() {
	w := e.w
	w.after(w.between(5*time.Millisecond, 30*time.Millisecond), e.lead)
	for _, n := range w.nodes {
		if m, member := e.state.View().Member(n.name); member {
			e.lease(n, &m)
		} else if w.healed {
			e.join(n)
		}
	}
	for _, t := range e.state.View().Tables {
		if t.Stays() != e.ordered[t.ID] {
			w.check.violation("table %s is to have %d replicas, and the operator has set %d", t.Name, t.Stays(), e.ordered[t.ID])
		}
	}
	c := balance.Next(e.input())
	switch {
	case c == nil:
		e.cancelImpossible()
	case c.Kind == wire.MetaSetVoters && len(c.Nodes) < e.state.View().FewestVoters() && !e.shrinksForZones(c.Nodes):
		w.check.violation("the metadata voters shrink to %v among the members %v", c.Nodes, e.state.View().Staying())
	case !w.healed && w.chance(0.3): // the leader is deposed, and its command arrives late
		w.after(w.between(0, 400*time.Millisecond), func() {
			if w.o.StalePlans {
				c.Layout = e.state.View().Layout()
			}
			e.apply(c)
		})
	default:
		if a := e.apply(c); a.Code != "" {
			w.check.violation("the balancer's %s is refused: %s", c.Kind, a.Message)
		} else if c.Kind == wire.MetaForgetNodes {
			w.report.Removed += len(c.Nodes)
		}
	}
}

// shrinksForZones reports whether all members are live, and the voters are in three zones.
func (e *elastic) shrinksForZones(voters []string) bool {
	v, zones := e.state.View(), map[string]bool{}
	for _, node := range voters {
		m, _ := v.Member(node)
		zones[m.Zone] = true
	}
	return len(v.Leases) == len(v.Members) && len(zones) == 3
}

// cancelImpossible cancels the removals for which the loss of a staying node has left too few
// live nodes, once the faults have ended.
func (e *elastic) cancelImpossible() {
	w, v := e.w, e.state.View()
	if !w.healed || w.lost == nil || !slices.Contains(v.Staying(), w.lost.name) {
		return
	}
	needed := v.FewestVoters()
	for _, t := range v.Tables {
		needed = max(needed, t.Stays())
	}
	for _, m := range v.Members {
		if m.Leaving && !m.Retired && len(v.Staying())-1 < needed {
			e.submit(wire.MetaCommand{Kind: wire.MetaKeepNodes, Nodes: []string{m.Node}})
		}
	}
}

// lease grants a running member its lease, and expires that of a stopped member after a random delay.
func (e *elastic) lease(n *node, m *wire.Member) {
	l, live := e.state.View().Lease(n.name)
	if live {
		e.leased[n.name] = e.w.now
	}
	switch runs := n.stepper != nil && !m.Retired; {
	case runs && !live:
		e.submit(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: wire.Lease{
			Disk: m.Disk, Incarnation: api.Incarnation{Node: n.name, Start: uint64(n.incarnation)}, Zone: m.Zone, Levels: wire.Levels(),
		}})
	case !runs && live && e.w.chance(0.3):
		e.submit(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: l.Incarnation})
	}
}

func (e *elastic) input() *balance.Input {
	in := &balance.Input{View: e.state.View(), Nodes: map[string]balance.Node{}, Bytes: e.bytes, Defect: e.w.o.Balance}
	for _, n := range e.w.nodes {
		in.Nodes[n.name] = balance.Node{Down: e.w.now - e.leased[n.name], Room: math.MaxInt64}
	}
	return in
}

// converged reports whether all machines are members, a lost one holds nothing, and the balancer
// has nothing to do.
func (e *elastic) converged() bool {
	in := e.input()
	for _, n := range e.w.nodes {
		if m, member := in.View.Member(n.name); !member || (n == e.w.lost && !in.View.Vacant(m)) {
			return false
		}
	}
	return in.Paused() == "" && balance.Next(in) == nil
}
