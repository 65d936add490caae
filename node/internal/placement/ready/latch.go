package ready

// Frontier is the commit index of a leader that has applied an entry of its own term. The zero
// value means unknown.
type Frontier struct {
	Term  uint64
	Index uint64
}

// known reports whether f is a real frontier, whose term and index are never zero.
func (f Frontier) known() bool { return f.Term > 0 && f.Index > 0 }

// Latch records that a replica has caught up once. The zero value has no frontier. Use a new Latch
// for each lease, and for the metadata at each start. It may be copied, and is not safe for
// concurrent use.
type Latch struct {
	goal     Frontier
	caughtUp bool
}

// Heard records a leader's frontier. The goal is the first frontier of the highest term, so that a
// replica does not chase a moving target.
func (l *Latch) Heard(f Frontier) {
	if f.known() && f.Term > l.goal.Term {
		l.goal = f
	}
}

// Applied records the replica's applied index, and reports whether the replica has ever caught up.
// Call it after Heard and after applying entries.
func (l *Latch) Applied(index uint64) bool {
	if l.goal.known() && index >= l.goal.Index {
		l.caughtUp = true
	}
	return l.caughtUp
}

// Lead sets the latch for a leader that has applied an entry of its own term.
func (l *Latch) Lead() { l.caughtUp = true }

// CaughtUp reports whether the replica has caught up once.
func (l *Latch) CaughtUp() bool { return l.caughtUp }

// Goal returns the frontier to reach, and whether there is one.
func (l *Latch) Goal() (Frontier, bool) { return l.goal, l.goal.known() }
