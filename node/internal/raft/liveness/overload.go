package liveness

import "time"

// A node with saturated processors sends and reads heartbeats late. An election would not relieve it, because the load
// follows the tables, so its timeouts are stretched.
const (
	overloadStretch = 4
	overloadedFrom  = 20 * time.Millisecond  // average delay of the checks
	maxDelay        = 100 * time.Millisecond // a longer delay counts as this, so that a single pause is no overload
	overloadKept    = 30 * time.Second       // load comes in waves

	slowPass      = 400 * time.Millisecond // a hand-over takes several passes of its target, and times out after 3 s
	slowKept      = 10 * time.Second
	saturatedKept = 5 * time.Second // the first part of overloadKept
)

// delays measures how late this node's checks run.
type delays struct {
	average time.Duration
	until   time.Time // end of the overload
}

// add records the delay of a check, and reports whether the node is overloaded.
func (d *delays) add(now time.Time, delay time.Duration) bool {
	d.average += (min(max(delay, 0), maxDelay) - d.average) / 12
	if d.average >= overloadedFrom {
		d.until = now.Add(overloadKept)
	}
	return now.Before(d.until)
}

// Overloaded reports whether this node's processors were recently saturated.
func (d *Detector) Overloaded() bool { return d.overloaded.Load() }

// AnyOverloaded reports whether this node, or a peer that is up, is overloaded.
func (d *Detector) AnyOverloaded() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.mu.peers {
		if p.overloaded && !p.down() {
			return true
		}
	}
	return d.Overloaded()
}

// noteSluggishLocked marks an overloaded peer that is in a slow pass. It also marks a peer that restarts while this
// node is saturated, because the clients that wait for it have not reached it yet.
func (d *Detector) noteSluggishLocked(p *peer, now time.Time) {
	saturated := d.mu.delays.until.Sub(now) > overloadKept-saturatedKept
	if (p.overloaded && p.stalled >= slowPass) || (p.restarted && saturated) {
		p.slowAt = now
	}
	p.restarted = false
}

// Sluggish returns how much longer a peer counts as too slow to take a group over; 0: it does not.
func (d *Detector) Sluggish(node string, now time.Time) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.mu.peers[node]; p != nil {
		return max(p.slowAt.Add(slowKept).Sub(now), 0)
	}
	return 0
}

// timeout returns a timeout as it applies to a peer. Overload never revives a peer that is down.
func (d *Detector) timeout(p *peer, usual time.Duration) time.Duration {
	if (p.overloaded || d.Overloaded()) && !p.down() {
		return overloadStretch * usual
	}
	return usual
}

// StalledAfter returns the time after which this node is down if its raft loop is blocked.
func (d *Detector) StalledAfter() time.Duration {
	if d.Overloaded() {
		return overloadStretch * d.o.StalledAfter
	}
	return d.o.StalledAfter
}
