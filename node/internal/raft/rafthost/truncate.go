package rafthost

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/kit/defects"
)

// Parameters of log truncation.
const (
	truncateTicks     = 10        // interval between scans of the logs
	minTruncateBytes  = 256 << 10 // an active log below this size is not truncated
	announceTimes     = 3         // times that a truncation is announced, since messages get lost
	snapshotLogFactor = 4         // multiplies a log's size limit while a snapshot is pending; see catchUp
)

// truncateLogs plans truncations every truncateTicks, also for quiesced groups. Entries that all replicas
// have are dropped. Others are dropped only if the log exceeds its limit.
func (s *Stepper) truncateLogs() {
	if s.ticks%truncateTicks != 0 {
		return
	}
	var long []*group
	var sizes []int64
	s.logBytes = 0
	s.logs = slices.DeleteFunc(s.logs, func(g *group) bool {
		g.logListed = g.needsLogScan()
		return !g.logListed
	})
	for _, g := range s.logs {
		if g.announcesLeft > 0 {
			g.announcesLeft--
			s.announceTruncation(g)
		}
		s.updateCatchUps(g)
		if g.log.Last() > g.log.Start() {
			long = append(long, g)
			sizes = append(sizes, g.log.Size())
			s.logBytes += g.log.Size()
		}
	}
	bound := fairShare(sizes, s.o.LogBytes, s.o.NodeLogBytes)
	for _, g := range long {
		if g.planTruncation(bound) {
			s.markDirty(g) // truncation does not wake a quiesced group
			if g.state.Leads && g.replicatedIndex != 0 {
				g.announcesLeft = announceTimes - 1
				s.announceTruncation(g)
			}
		}
	}
}

// listLog includes a group in the next scan.
func (s *Stepper) listLog(g *group) {
	if !g.logListed {
		g.logListed = true
		s.logs = append(s.logs, g)
	}
}

// needsLogScan reports whether truncateLogs has work for the group, or may have after the next pass.
func (g *group) needsLogScan() bool {
	return g.dirty || g.log.Last() > g.log.Start() || g.announcesLeft > 0 || len(g.catchUps) > 0
}

// fairShare returns the largest limit per log, at most each, that keeps all logs within total. It sorts sizes.
func fairShare(sizes []int64, each, total int64) int64 {
	slices.Sort(sizes)
	for i, size := range sizes {
		fair := total / int64(len(sizes)-i)
		if size >= fair { // so are all remaining sizes
			return min(each, fair)
		}
		total -= size
	}
	return each
}

// planTruncation sets truncateTo, and reports whether there are entries to drop.
func (g *group) planTruncation(bound int64) bool {
	idle := g.log.Last() == g.lastScanned
	g.lastScanned = g.log.Last()
	snapshotting := false
	if g.state.Leads {
		g.replicatedIndex, snapshotting = g.minMatch()
	}
	at := g.replicatedIndex
	if snapshotting {
		bound *= snapshotLogFactor
	}
	size := g.log.Size()
	if size > bound {
		// Leave a quarter of headroom, so that the next scan has nothing to do.
		at = max(at, g.log.Behind(bound-bound/4))
	} else if !idle && size < minTruncateBytes {
		return false
	}
	g.truncateTo = min(at, g.log.Applied().Index)
	for _, c := range g.catchUps {
		g.truncateTo = min(g.truncateTo, c.index)
	}
	return g.truncateTo > g.log.Start()
}

// minMatch returns the lowest match index in the leader's group, and whether any replica is waiting for a
// snapshot.
func (g *group) minMatch() (index uint64, snapshotting bool) {
	index = g.log.Last()
	g.rn.WithProgress(func(_ uint64, _ raft.ProgressType, pr tracker.Progress) {
		index = min(index, pr.Match)
		snapshotting = snapshotting || pr.State == tracker.StateSnapshot
	})
	return index, snapshotting
}

// announceTruncation sends replicatedIndex to the followers. The statement stays true for ever, so it
// needs no term check, ordering or reliable delivery: a follower that misses it keeps its log up to the
// limit.
func (s *Stepper) announceTruncation(g *group) {
	if !g.state.Leads {
		return
	}
	for _, to := range slices.Sorted(maps.Keys(g.nodes)) {
		s.sendTruncation(g, to)
	}
}

// repeatTruncation sends the last announcement to a follower that may have missed it, if no other will follow: the
// leader's log is empty.
func (s *Stepper) repeatTruncation(g *group, to uint64) {
	if g.announcesLeft == 0 && g.replicatedIndex != 0 && g.log.Last() == g.log.Start() {
		s.sendTruncation(g, to)
	}
}

func (s *Stepper) sendTruncation(g *group, to uint64) {
	s.send(g, &pb.Message{Type: raftwire.MsgTruncate.Enum(), From: &g.state.Replica, To: &to, Term: &g.state.Term, Index: &g.replicatedIndex})
	s.markDirty(g) // the next pass flushes the message
}

// handleTruncation records the index from a leader's announceTruncation.
func (g *group) handleTruncation(m *pb.Message) {
	g.replicatedIndex = max(g.replicatedIndex, m.GetIndex())
}

// writeTruncation adds the planned truncation to b. Applies are committed before b, so no crash leaves a
// log that starts after the applied index.
func (g *group) writeTruncation(b *store.Batch, defect Defect) error {
	at := g.truncateTo
	g.truncateTo = 0
	switch {
	case at == 0:
		return nil
	case defects.On(defect == CutAboveApplied):
		return g.log.CutUnchecked(b, max(at, g.log.Last()))
	}
	return g.log.Cut(b, at)
}

// LogBytes returns the approximate size of all logs on disk at the last scan.
func (s *Stepper) LogBytes() int64 { return s.logBytes }
