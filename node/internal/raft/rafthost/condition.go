package rafthost

import "slices"

// proposable returns the number and size of the queued proposals that may go to raft now, and refuses those at the
// head whose condition fails.
//
// A condition is evaluated only while the leader has applied its whole log. Its entry then directly follows the state
// that it saw, so the replicas need not evaluate it again.
func (g *group) proposable() (count, size int) {
	for len(g.queued) > 0 && g.queued[0].condition != nil {
		if !g.state.Owns || g.log.Applied().Index != g.log.Last() {
			return 0, 0
		}
		p := g.queued[0]
		err := p.condition()
		if err == nil {
			break
		}
		g.queued = slices.Delete(g.queued, 0, 1)
		g.queuedBytes = g.queuedBytes - len(p.data)
		p.done(nil, err)
	}
	for ; count < len(g.queued) && (count == 0 || g.queued[count].condition == nil); count++ {
		size += len(g.queued[count].data)
	}
	return count, size
}
