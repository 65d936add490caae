package sim

import (
	"maps"
	"slices"
	"time"

	"tidal/node/internal/raft/rafthost"
)

// plan describes the tables and membership faults of a run with Options.Reshape. Each run draws its
// own.
type plan struct {
	nodes           []string
	sizes           []int         // numbers of replicas that a table may have
	scales          bool          // the number of a table's replicas changes
	loses           bool          // one node never comes back
	failedHandOvers float64       // share of voter changes that a failing hand-over interrupts
	quietTail       time.Duration // end of the fault phase without requests or faults, except hand-overs
}

func (w *world) drawPlan() plan {
	if !w.o.Reshape {
		return plan{nodes: []string{"a", "b", "c"}, sizes: []int{3}}
	}
	p := plan{
		nodes:           []string{"a", "b", "c", "d"},
		sizes:           []int{1, 2, 3},
		scales:          w.chance(0.4),
		loses:           w.chance(0.4),
		failedHandOvers: pick(w, 0, 0.2, 0.8),
		quietTail:       pick(w, 0, 0, 400*time.Millisecond, 800*time.Millisecond),
	}
	if w.o.Elastic {
		p.nodes, p.sizes = append(p.nodes, "e", "f"), append(p.sizes, 3, 5)
	} else if w.chance(0.4) {
		p.nodes, p.sizes = append(p.nodes, "e"), append(p.sizes, 5)
	}
	if p.loses { // only three or more replicas survive a lost node
		p.sizes = slices.DeleteFunc(p.sizes, func(n int) bool { return n < 3 })
	}
	return p
}

// inQuietTail reports whether the run is in plan.quietTail.
func (w *world) inQuietTail() bool { return w.now >= faultPhase-w.plan.quietTail && w.now < faultPhase }

// lose stops a node permanently, unless one is lost already or a group would not survive that.
func (w *world) lose(n *node) {
	if !w.plan.loses || w.lost != nil || w.healed {
		return
	}
	for _, r := range w.rosters {
		// The metadata can have two voters while the member that would be the third is down.
		if len(r.wanted()) < 3 || len(r.nodes)-len(r.joining)-len(r.learners) < 3 {
			return
		}
	}
	w.trace("lose %s", n.name)
	w.lost = n
	if n.stepper != nil {
		w.crashNow(n, n.incarnation, w.chance(0.5))
	}
}

// failHandOver may interrupt a voter change with a hand-over to a remaining voter that the leader cannot reach.
func (w *world) failHandOver(lead *node, group uint64) {
	if w.healed || !w.chance(w.plan.failedHandOvers) {
		return
	}
	w.after(w.between(500*time.Microsecond, 2*time.Millisecond), func() {
		r := w.rosters[group]
		var stay []uint64
		for _, id := range r.wanted() {
			if r.nodes[id] != lead && !slices.Contains(r.joining, id) {
				stay = append(stay, id)
			}
		}
		if len(stay) == 0 || !lead.leads(group) {
			return
		}
		to := pick(w, stay...)
		n := r.nodes[to]
		w.trace("strand %d: %s to %s", group, lead.name, n.name)
		w.sever([]link{{lead.name, n.name}, {n.name, lead.name}}, w.between(50*time.Millisecond, 250*time.Millisecond))
		lead.stepper.Transfer(group, to, func(error) {})
		lead.wake()
	})
}

// rescale changes a table's replica count at random.
func (w *world) rescale(group uint64) {
	r := w.rosters[group]
	have, free := r.wanted(), w.free(r)
	sizes := slices.DeleteFunc(slices.Clone(w.plan.sizes), func(n int) bool { return n == len(have) || n > len(have)+len(free) })
	if len(sizes) == 0 {
		return
	}
	size := pick(w, sizes...)
	w.rng.Shuffle(len(have), func(i, j int) { have[i], have[j] = have[j], have[i] })
	if size < len(have) {
		w.change(group, nil, have[size:])
	} else {
		w.change(group, free[:size-len(have)], nil)
	}
}

// free returns, in random order, the nodes that can take a new replica of a table.
func (w *world) free(r *roster) []*node {
	free := slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == w.lost || r.on(n) != 0 })
	w.rng.Shuffle(len(free), func(i, j int) { free[i], free[j] = free[j], free[i] })
	return free
}

// checkVoterCount checks that a table has the old or the new number of voters outside a joint
// configuration: never four between three and five. A single voter may get a second one to hand over to.
func (w *world) checkVoterCount(group uint64, p *rafthost.Progress) {
	r := w.rosters[group]
	r.term = max(r.term, p.Term)
	if p.Term < r.term {
		return // a deposed leader has an old configuration
	}
	n := len(p.Conf.Voters)
	if !p.Conf.Joint && !r.sizes[n] && (n != 2 || !r.sizes[1]) {
		w.check.violation("group %d rests with %d voters, and was to have %v", group, n, slices.Sorted(maps.Keys(r.sizes)))
	}
}
