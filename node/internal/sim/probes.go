package sim

import "time"

// probeFollowers reads a random table at every node that does not lead it, every few milliseconds while there are faults.
// Clients read too seldom to meet the moments at which a leader is deposed or a follower is an entry behind.
func (w *world) probeFollowers() {
	if w.healed {
		return
	}
	if w.now/time.Second%2 == 0 { // groups must also get to quiesce
		group := pick(w, w.groups...)
		for _, n := range w.nodes {
			n.probe(group)
		}
	}
	w.after(w.between(time.Millisecond, 10*time.Millisecond), w.probeFollowers)
}

// probe checks that a follower's read sees every entry that any replica had applied when the read began.
func (n *node) probe(group uint64) {
	if !n.alive(n.incarnation) || n.leads(group) || n.gauges[group] == nil || n.deferIfHalted(func() {}) {
		return
	}
	var shown uint64
	for _, other := range n.w.nodes {
		if g := other.gauges[group]; g != nil && other.alive(other.incarnation) {
			shown = max(shown, g.Applied.Load())
		}
	}
	incarnation, gauge := n.incarnation, n.gauges[group]
	n.read(group, func(err error) {
		if applied := gauge.Applied.Load(); err == nil && n.alive(incarnation) && applied < shown {
			n.w.check.violation("group %d: follower %s reads at entry %d, and %d was applied before", group, n.name, applied, shown)
		}
	})
	n.wake()
}
