package rafthost

import "errors"

// ErrNoRoom marks the error of a Carrier whose receiver has no disk space for the snapshot.
var ErrNoRoom = errors.New("the snapshot does not fit")

// The pause after a snapshot that did not fit doubles between these bounds, in ticks.
const minBackoffTicks, maxBackoffTicks = 10, 160

// backoff is the pause before the next snapshot to one replica.
type backoff struct {
	ticks int // its length
	until int // Stepper.ticks at its end
}

// DelaySnapshots pauses the snapshots to a replica that had no room for a shipment. Call it before ReportSnapshot.
func (s *Stepper) DelaySnapshots(sh Shipment) {
	g := s.groups[sh.Group]
	if g == nil || !g.ownsShipment(sh) {
		return
	}
	if g.backoffs == nil {
		g.backoffs = map[uint64]backoff{}
	}
	ticks := min(max(2*g.backoffs[sh.To].ticks, minBackoffTicks), maxBackoffTicks)
	g.backoffs[sh.To] = backoff{ticks: ticks, until: s.ticks + ticks}
}

// withholdsSnapshot reports whether a replica gets no snapshot now. One on a full disk is offered it only if it lacks a
// required entry: after deletes, the snapshot may be smaller than the copy that it replaces.
func (s *Stepper) withholdsSnapshot(g *group, to uint64) bool {
	if s.ticks < g.backoffs[to].until {
		return true
	}
	return !g.vital && s.pressure.fullPeers[g.nodes[to]] && g.progressOf(to).Match >= s.requiredIndex(g)
}
