package sim

import (
	"slices"
	"time"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/raft/raftlog"
)

// slowLinks reports whether the run's snapshots are resumable, have small parts, lose
// connections and travel for longer than the logs last. Every fifth seed has them.
func (w *world) slowLinks() bool { return w.o.Seed%5 == 4 }

func (w *world) exportOptions() rafthost.ExportOptions {
	if !w.slowLinks() {
		return rafthost.ExportOptions{Defect: w.o.Defect}
	}
	return rafthost.ExportOptions{Defect: w.o.Defect, Estimate: true, PartBytes: 512}
}

// snapshotDelay draws the time that a slow link adds to a snapshot.
func (w *world) snapshotDelay() time.Duration {
	if !w.slowLinks() {
		return 0
	}
	return w.between(10*time.Millisecond, 400*time.Millisecond)
}

// lostParts draws the number of parts that a broken connection loses, of those sent so far.
func (w *world) lostParts(sent int) int {
	if !w.slowLinks() || sent < 2 || !w.chance(0.1) {
		return 0
	}
	w.report.Resumed++
	return 1 + w.rng.IntN(min(sent-1, 3))
}

// reportProgress reports the progress of a snapshot on a slow link to its leader. At the end the
// leader's log must still continue the snapshot, unless a newer one has superseded it.
func (n *node) reportProgress(s rafthost.Shipment, parts [][]byte, delay time.Duration) {
	head, err := raftwire.DecodeSnapshot(parts[0])
	if err != nil || !n.w.slowLinks() {
		return // the receiver reports a bad head
	}
	incarnation, total := n.incarnation, int64(0)
	n.newest[s] = head.Index
	n.stepper.SnapshotProgress(s, head.Index, 0)
	for i, part := range parts {
		total += int64(len(part))
		sent := total
		n.w.after(delay*time.Duration(i)/time.Duration(len(parts)), func() {
			if n.alive(incarnation) {
				n.stepper.SnapshotProgress(s, head.Index, sent)
				n.wake()
			}
		})
	}
	n.w.after(delay, func() {
		if n.alive(incarnation) && n.newest[s] == head.Index {
			n.checkRetained(s, head.Index)
		}
	})
}

// checkRetained checks that a leader has the entries after a snapshot that a replica still needs.
func (n *node) checkRetained(s rafthost.Shipment, index uint64) {
	if slices.Contains(n.w.removed, replicaOf{s.Group, s.To}) {
		return // it may have been added again, and the log is not retained in between
	}
	p, _ := n.stepper.Progress(s.Group)
	for _, peer := range p.Peers {
		if p.Term != s.Term || peer.Replica != s.To || peer.Match >= index {
			continue
		}
		log, err := raftlog.Open(n.db, s.Group, raftlog.NewCache(0))
		if err != nil {
			n.w.check.violation("node %s: %v", n.name, err)
		} else if log.Start() > index {
			n.w.check.violation("group %d: the snapshot at entry %d is too old when it arrives: the log of %s begins after %d", s.Group, index, n.name, log.Start())
		}
	}
}
