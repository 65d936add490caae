package rafthost

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/kit/defects"
)

// Limits of a catch-up.
const (
	copyShare   = 4   // snapshot bytes sent for each byte of credit
	replayShare = 2   // log bytes replicated afterwards for each byte of credit
	floorShare  = 256 // each tick earns Options.LogBytes/floorShare, however slow the replica is

	stalledTicks   = 20  // without progress, writers stop waiting for the replica
	abandonedTicks = 900 // without progress, the log is released; longer than resumeWindow

	maxThrottled = 2 << 20   // bytes of proposals that wait for credit; more get ErrBusy
	sizeError    = 128 << 10 // upper bound on the error of raftlog.Log.SizeAfter
)

// catchUp is a leader's record of a replica that receives a snapshot, and then the entries
// written meanwhile. The leader retains those entries. Writers spend credit that the replica's
// progress earns, which bounds the retained log and lets the replica gain on them.
type catchUp struct {
	index   uint64 // the replica needs the entries after this index
	sent    int64  // snapshot bytes sent so far
	credit  int64  // bytes that writers may still add
	stalled int    // ticks without progress
	tick    int    // Stepper.ticks at the last update
}

// SnapshotProgress records the total bytes sent of the snapshot at index. The first call begins the
// replica's catch-up.
func (s *Stepper) SnapshotProgress(sh Shipment, index uint64, sent int64) {
	g := s.groups[sh.Group]
	if g == nil || !g.ownsShipment(sh) || index < g.log.Start() || defects.On(s.o.Defect == CutBehindSnapshot) {
		return
	}
	c := g.catchUps[sh.To]
	if c == nil || c.index != index {
		c = &catchUp{index: index, credit: snapshotLogFactor * s.o.LogBytes, tick: s.ticks}
		if g.catchUps == nil {
			g.catchUps = map[uint64]*catchUp{}
		}
		g.catchUps[sh.To] = c
		s.listLog(g)
	}
	if sent > c.sent {
		c.credit += (sent - c.sent) / copyShare
		c.sent = sent
		c.stalled = 0
	}
	if len(g.queued) > 0 {
		s.markActive(g)
	}
}

// ownsShipment reports whether a shipment belongs to this replica's current leadership.
func (g *group) ownsShipment(sh Shipment) bool {
	return g.state.Leads && g.state.Replica == sh.From && g.state.Term == sh.Term
}

// updateCatchUps credits the progress of replicas, and drops the catch-ups that have ended.
func (s *Stepper) updateCatchUps(g *group) {
	if len(g.catchUps) == 0 {
		return
	}
	open := map[uint64]*catchUp{}
	g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if c := g.catchUps[id]; c != nil && s.updateCatchUp(g, c, pr.Match) {
			open[id] = c
		}
	})
	g.catchUps = open
}

// updateCatchUp reports whether the catch-up of a replica with that match index goes on.
func (s *Stepper) updateCatchUp(g *group, c *catchUp, match uint64) bool {
	free := snapshotLogFactor * s.o.LogBytes
	c.credit = min(c.credit+int64(s.ticks-c.tick)*s.o.LogBytes/floorShare, free+c.sent/copyShare)
	c.stalled += s.ticks - c.tick
	c.tick = s.ticks
	if match > c.index {
		c.credit += (g.log.SizeAfter(c.index) - g.log.SizeAfter(match)) / replayShare
		c.index = match
		c.stalled = 0
	}
	retained := g.log.SizeAfter(c.index)
	if match == c.index && retained <= s.o.LogBytes/2 {
		return false // the ordinary bound keeps the rest
	}
	return retained <= 2*free+c.sent/copyShare+sizeError && c.stalled < abandonedTicks && !s.pressure.diskFull
}

// throttled reports whether proposals wait for a replica that catches up.
func (g *group) throttled() bool {
	for _, c := range g.catchUps {
		if c.credit <= 0 && c.stalled < stalledTicks && !g.vital {
			return true
		}
	}
	return false
}

// spendCredit charges appended bytes. Writes during a stall leave no debt.
func (g *group) spendCredit(bytes int) {
	for _, c := range g.catchUps {
		if c.credit > 0 {
			c.credit -= int64(bytes)
		}
	}
}
