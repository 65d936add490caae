package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing/synctest"
	"time"

	"tidal/node/internal/placement/place"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
)

// maxLag is the maximum lag, in entries, of a replica that replaces another.
const maxLag = 8

// roster lists a table's replicas, in place of the metadata. Running nodes see every change at once. A
// table has one change at a time.
type roster struct {
	nodes            map[uint64]*node // by replica id, including joining and leaving replicas
	first            []uint64         // voters of the first configuration
	next             uint64           // id of the next replica
	voters           map[uint64]bool  // as last reported by a leader
	joining, leaving []uint64         // replicas of the change in progress
	learners         []uint64         // replicas that stay without a vote
	sizes            map[int]bool     // voter counts before and after the change
	term             uint64           // highest term of any leader so far
}

// placeTables makes the first roster of each table.
func (w *world) placeTables() {
	w.rosters = map[uint64]*roster{}
	if w.o.Elastic {
		w.elastic = newElastic(w)
		return
	}
	for _, g := range w.groups {
		w.rosters[g] = w.newRoster()
	}
}

// startReshaping starts the changes of the rosters, and the owners' work on them.
func (w *world) startReshaping() {
	for _, g := range w.groups {
		w.reconcile(g)
	}
	if w.elastic != nil {
		w.elastic.lead()
		w.every(pick(w, 30*time.Millisecond, 120*time.Millisecond), w.elastic.operate)
	} else {
		w.every(pick(w, 60*time.Millisecond, 250*time.Millisecond), w.reshape)
	}
	w.after(w.between(0, faultPhase), func() { w.lose(pick(w, w.nodes...)) })
}

// newRoster puts the replicas of a table on some of the nodes.
func (w *world) newRoster() *roster {
	size := w.plan.sizes[0]
	if w.o.Reshape {
		size = pick(w, w.plan.sizes...)
	}
	r := &roster{nodes: map[uint64]*node{}, next: uint64(size) + 1, voters: map[uint64]bool{}, sizes: map[int]bool{size: true}}
	for i, n := range w.nodes[:size] {
		id := uint64(i) + 1
		r.nodes[id] = n
		r.first = append(r.first, id)
		r.voters[id] = true
	}
	return r
}

// changing reports whether a change is in progress.
func (r *roster) changing() bool { return len(r.joining)+len(r.leaving) > 0 }

// record returns the replicas as the meta group would have them.
func (r *roster) record() []place.Replica {
	var out []place.Replica
	for _, id := range slices.Sorted(maps.Keys(r.nodes)) {
		out = append(out, place.Replica{ID: id, Voter: r.voters[id], Leaving: slices.Contains(r.leaving, id)})
	}
	return out
}

// on returns the replica on a node, or 0.
func (r *roster) on(n *node) uint64 {
	for id, x := range r.nodes {
		if x == n {
			return id
		}
	}
	return 0
}

// names returns the node of each replica.
func (r *roster) names() map[uint64]string {
	out := map[uint64]string{}
	for id, n := range r.nodes {
		out[id] = n.name
	}
	return out
}

// wanted returns the target voters, sorted.
func (r *roster) wanted() []uint64 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.nodes)), func(id uint64) bool {
		return slices.Contains(r.leaving, id) || slices.Contains(r.learners, id)
	})
}

// replica returns the raft id of a table's replica on a node, or 0.
func (w *world) replica(group uint64, n *node) uint64 { return w.rosters[group].on(n) }

// reshape begins a change of a random table, or reverses the one in progress.
func (w *world) reshape() {
	group := pick(w, w.groups...)
	r := w.rosters[group]
	switch free := w.free(r); {
	case r.changing():
		if w.chance(0.3) {
			w.reverseChange(group)
		}
	case w.plan.scales && w.chance(0.7):
		w.rescale(group)
	case len(free) > 0:
		w.change(group, free[:1], []uint64{pick(w, r.wanted()...)})
	}
}

// change starts adding replicas on the given nodes and removing others.
func (w *world) change(group uint64, to []*node, leaving []uint64) {
	r := w.rosters[group]
	r.leaving = leaving
	for _, n := range to {
		r.joining = append(r.joining, r.next)
		r.nodes[r.next] = n
		r.next++
	}
	r.sizes[len(r.wanted())] = true
	w.trace("change %d: %v come and %v go: %v", group, r.joining, r.leaving, r.names())
	w.publishRoster(group)
	for _, n := range to {
		if n.stepper != nil {
			n.runCrashable(func() error { return n.add(n.stepper, group) })
		}
	}
}

// reverseChange swaps the joining and leaving replicas, unless one is already promoted or deleted. A pure
// removal is not reversed: the record would no longer show that the leader may be removing replicas.
func (w *world) reverseChange(group uint64) {
	r := w.rosters[group]
	if len(r.joining) == 0 || slices.ContainsFunc(r.joining, func(id uint64) bool { return r.voters[id] }) ||
		slices.ContainsFunc(r.leaving, func(id uint64) bool { return r.nodes[id] == nil }) {
		return
	}
	r.joining, r.leaving = r.leaving, r.joining
	w.trace("back %d: %v stay, %v go", group, r.joining, r.leaving)
}

// publishRoster gives the running nodes a table's placement.
func (w *world) publishRoster(group uint64) {
	for _, n := range w.nodes {
		if n.stepper != nil {
			n.stepper.SetNodes(group, w.rosters[group].names())
		}
	}
}

// reconcile periodically takes a table's next step towards its roster, on the owner with the highest term.
// That owner's applied configuration is known to be committed.
func (w *world) reconcile(group uint64) {
	w.after(w.between(2*time.Millisecond, 15*time.Millisecond), func() { w.reconcile(group) })
	r := w.rosters[group]
	var lead *node
	var p rafthost.Progress
	for _, n := range w.nodes {
		if n.stepper == nil {
			continue
		}
		if x, _ := n.stepper.Progress(group); x.Owns && x.Term > p.Term {
			lead, p = n, x
		}
	}
	if w.elastic == nil && slices.ContainsFunc(r.joining, func(id uint64) bool { return r.nodes[id] == w.lost }) {
		w.reverseChange(group)
	}
	if lead == nil {
		return
	}
	if w.elastic != nil {
		w.elastic.reconcile(group, lead, &p)
		return
	}
	w.checkVoterCount(group, &p)
	g := groupOf(&p)
	g.Record, g.WantVoters = r.record(), r.wanted()
	if step := place.Next(g); step.Report {
		w.settle(group, lead, &p.Conf)
	} else {
		lead.executeStep(group, step, r.wanted())
	}
}

// groupOf returns a group as its leader sees it, without its goal.
func groupOf(p *rafthost.Progress) place.Group {
	g := place.Group{Leader: p.Replica, Voters: p.Conf.Voters, Learners: p.Conf.Learners, Joint: p.Conf.Joint, Applied: p.Applied, Settled: p.Conf.Settled}
	for _, x := range p.Peers {
		if x.Active && x.Match > 0 && x.Match+maxLag >= p.Last {
			g.CaughtUp = append(g.CaughtUp, x.Replica)
		}
	}
	return g
}

// matches reports whether a replica has applied the roster's configuration.
func (r *roster) matches(p *rafthost.Progress) bool {
	voters := slices.Sorted(slices.Values(p.Conf.Voters))
	return !p.Conf.Joint && len(p.Conf.Learners) == len(r.learners) && slices.Equal(voters, r.wanted())
}

// settle records a leader's settled configuration, and deletes the removed replicas from their disks.
// Sometimes the leader is lost right afterwards.
func (w *world) settle(group uint64, lead *node, conf *rafthost.Conf) {
	r := w.rosters[group]
	w.trace("settled %d: %+v", group, *conf)
	var from []*node
	for _, x := range r.record() {
		r.voters[x.ID] = slices.Contains(conf.Voters, x.ID)
		if x.Leaving && !r.voters[x.ID] && !slices.Contains(conf.Learners, x.ID) {
			from = append(from, r.nodes[x.ID])
			delete(r.nodes, x.ID)
		}
	}
	if !slices.ContainsFunc(r.record(), func(x place.Replica) bool { return x.Leaving || !x.Voter }) {
		w.report.Moves++
		r.joining, r.leaving, r.sizes = nil, nil, map[int]bool{len(r.nodes): true}
	}
	w.publishRoster(group)
	for _, n := range from {
		if n.stepper == nil {
			continue // it drops the replica when it starts
		}
		delete(n.gauges, group)
		n.runCrashable(func() error { return n.stepper.Remove(group) })
	}
	if len(from) > 0 && w.plan.loses && w.lost == nil && w.chance(0.2) {
		w.after(w.between(0, tick/2), func() { w.lose(lead) })
	}
}

// executeStep carries out a placement step on the leader.
func (n *node) executeStep(group uint64, step place.Step, wanted []uint64) {
	if step.IsZero() {
		return
	}
	if n.w.o.Stepwise && len(step.AddVoters)+len(step.Remove) > 1 {
		step = place.Step{AddVoters: step.AddVoters[:min(1, len(step.AddVoters))]}
		if len(step.AddVoters) == 0 {
			return
		}
	}
	n.w.trace("step %s %d: %+v", n.name, group, step)
	defer n.wake()
	if step.HandOver {
		to := pick(n.w, wanted...)
		n.stepper.Transfer(group, to, func(error) {})
		return
	}
	var changes []rafthost.Change
	if step.AddLearner != 0 {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddLearner, Replica: step.AddLearner})
	}
	for _, id := range step.AddVoters {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddVoter, Replica: id})
	}
	for _, id := range step.Demote {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddLearner, Replica: id})
	}
	for _, id := range step.Remove {
		n.w.removed = append(n.w.removed, replicaOf{group, id})
		changes = append(changes, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: id})
	}
	n.stepper.ChangeConf(group, changes, func(error) {})
	if len(step.AddVoters) > 0 {
		n.w.failHandOver(n, group)
	}
}

// runCrashable runs f, a disk operation outside a pass, and handles a crash during it.
func (n *node) runCrashable(f func() error) {
	err := n.guard(f)
	synctest.Wait()
	if image := n.disk.image(); image != nil {
		n.w.report.Torn++
		n.stop(image)
		return
	}
	if err != nil {
		n.w.check.violation("node %s: %v", n.name, err)
		return
	}
	n.synced = n.stepper.Synced() // keep pass from taking these syncs for its own
	n.wake()
}

// dropStale deletes a stored replica that is no longer in the roster.
func (n *node) dropStale(s *rafthost.Stepper, group uint64) error {
	stored, err := raftlog.Replica(n.db, group)
	switch {
	case errors.Is(err, raftlog.ErrNoReplica) || (err == nil && stored == n.w.replica(group, n)):
		return nil
	case err != nil:
		return err
	}
	return s.Remove(group)
}

// recordConf reports a replica's applied configuration to the checker.
func (n *node) recordConf(group uint64, p *rafthost.Progress) {
	n.w.check.recordConf(replicaOf{group, p.Replica}, p.Applied, fmt.Sprint(
		slices.Sorted(slices.Values(p.Conf.Voters)), slices.Sorted(slices.Values(p.Conf.Learners)), p.Conf.Joint))
}
