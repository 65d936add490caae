package rafthost

import "time"

// deferral is the longest time for which work waits to share a message with other work.
const deferral = 5 * time.Millisecond

// With manyWriters or more, an append is worth waiting for until it has fullPercent of them.
const (
	manyWriters = 24
	fullPercent = 60
)

// writersDecay sets how fast the estimate of active writers falls: each append lowers it by 1/32.
const writersDecay = 32

// deferredState is a leader's work that waits for a deferral: an announcement of the commit index, and proposals that
// have arrived while earlier entries are not committed. Over a fast link the commit comes first, and the proposals share
// one append and one sync on each replica. Over a slow link the deferral ends first, so none waits for two round trips.
type deferredState struct {
	deferred bool // see Stepper.deferred
	overdue  bool // the next pass must not defer the proposals again
	writers  int  // the recent peak of the unanswered proposals; each append lowers it a little
}

// deferWork lists a group for RunDeferred.
func (s *Stepper) deferWork(g *group) {
	if !g.deferred {
		g.deferred = true
		s.deferred = append(s.deferred, g)
	}
}

// defersProposals reports whether the queued proposals of a group wait: for the commit of the entries before them, or
// for more writers.
func (s *Stepper) defersProposals(g *group) bool {
	overdue := g.overdue
	g.overdue = false
	g.countWriters(overdue)
	if !s.o.Defers || overdue || len(g.queued) == 0 || g.queuedBytes >= maxMessage || !g.state.Owns {
		return false
	}
	if g.rn.BasicStatus().GetCommit() >= g.lastAppended && !g.expectsWriters() {
		return false
	}
	s.deferWork(g)
	return true
}

// countWriters updates writers. If a whole deferral has brought few proposals, the other writers have gone.
func (g *group) countWriters(overdue bool) {
	unanswered := len(g.queued) + len(g.appended)
	if unanswered > g.writers || (overdue && unanswered < manyWriters/2) {
		g.writers = unanswered
	}
}

// expectsWriters reports whether many writers have just been answered, and too few of them have sent their next proposal.
func (g *group) expectsWriters() bool {
	return g.writers >= manyWriters && len(g.queued) < g.writers*fullPercent/100
}

// HasDeferred reports whether RunDeferred may have work.
func (s *Stepper) HasDeferred() bool { return len(s.deferred) > 0 }

// RunDeferred announces the commit indexes that no append has carried, and schedules the deferred proposals and the
// entries that wait for the database.
func (s *Stepper) RunDeferred() {
	for _, g := range s.deferred {
		g.deferred = false
		if s.groups[g.id] != g {
			continue
		}
		s.announceCommit(g)
		if len(g.unapplied) > 0 {
			s.markActive(g)
		}
		if len(g.queued) > 0 {
			g.overdue = true
			s.markDirty(g)
		}
	}
	s.deferred = nil
	s.out.flush()
}
