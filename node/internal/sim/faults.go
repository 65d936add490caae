package sim

import (
	"hash/fnv"
	"time"
)

// faults holds the rate of each fault in a run. Each run draws its own, so that some are dense with
// one kind and free of others.
type faults struct {
	drop, double float64 // share of batches that are lost, or come twice
	late         float64 // share of batches that take up to 100 ms
	slow         float64 // share of passes that start up to 60 ms late

	crash, cut, transfer time.Duration // mean time between two such faults; 0: never
	split, halt          time.Duration // likewise, for long partitions and halted nodes
	idle                 time.Duration // mean time between pauses of all clients
	elected              float64       // share of elections that are followed by crashes
	quick                float64       // share of crashes after which the node is back within 3 ms
}

func (w *world) drawFaults() faults {
	return faults{
		drop:     pick(w, 0, 0.01, 0.1),
		double:   pick(w, 0, 0.02, 0.1),
		late:     pick(w, 0, 0.02, 0.1),
		slow:     pick(w, 0, 0.01, 0.03),
		crash:    pick(w, 0, 150*time.Millisecond, 400*time.Millisecond),
		cut:      pick(w, 0, 200*time.Millisecond, 600*time.Millisecond),
		transfer: pick(w, 0, 100*time.Millisecond, 400*time.Millisecond),
		split:    pick(w, 0, 0, time.Second),
		halt:     pick(w, 0, 0, 500*time.Millisecond),
		idle:     pick(w, 0, 500*time.Millisecond, time.Second),
		elected:  pick(w, 0, 0.2, 0.4),
		quick:    pick(w, 0.2, 0.8),
	}
}

func pick[T any](w *world, of ...T) T { return of[w.rng.IntN(len(of))] }

// startFaults schedules the random faults.
func (w *world) startFaults() {
	often := func(mean time.Duration, f func()) {
		w.every(mean, func() {
			if !w.inQuietTail() {
				f()
			}
		})
	}
	often(w.faults.crash, func() {
		for _, n := range w.nodes {
			// Usually one node, sometimes several, or all as in a power failure.
			if w.chance(0.4) {
				w.crash(n)
			}
		}
	})
	often(w.faults.cut, func() { w.cut(w.between(0, 300*time.Millisecond)) })
	often(w.faults.split, func() { w.cut(w.between(200*time.Millisecond, time.Second)) })
	often(w.faults.halt, func() { w.halt(pick(w, w.nodes...)) })
	often(w.faults.transfer, w.transfer)
	w.every(w.faults.idle, func() { w.idleUntil = w.now + w.between(50*time.Millisecond, 600*time.Millisecond) })
}

// every calls f at random intervals during the fault phase.
func (w *world) every(mean time.Duration, f func()) {
	if mean == 0 {
		return
	}
	w.after(w.between(0, 2*mean), func() {
		if !w.healed {
			f()
			w.every(mean, f)
		}
	})
}

// crash ends a node between two passes, or in the middle of the next one.
func (w *world) crash(n *node) {
	if n.stepper == nil {
		return
	}
	incarnation := n.incarnation
	p := w.drawCrash(1 << 10)
	if w.chance(0.5) {
		n.disk.arm(p)
		// Crash anyway if the node does not reach the crash point.
		w.after(10*time.Millisecond, func() { w.crashNow(n, incarnation, p.synced) })
	} else {
		w.crashNow(n, incarnation, p.synced)
	}
}

// downtime returns how long a crashed node stays away.
func (w *world) downtime() time.Duration {
	if w.chance(w.faults.quick) {
		return w.between(0, 3*time.Millisecond)
	}
	return w.between(0, 250*time.Millisecond)
}

// drawCrash returns a crash point within so many bytes.
func (w *world) drawCrash(bytes int) crashPoint {
	return crashPoint{bytes: w.rng.IntN(bytes), atSync: w.chance(0.3), synced: w.chance(0.4)}
}

func (w *world) crashNow(n *node, incarnation int, synced bool) {
	if n.alive(incarnation) {
		n.disk.disarm()
		n.stop(n.disk.crash(synced))
	}
}

// elected may crash nodes right after an election, when stored votes matter most.
func (w *world) elected(leader *node) {
	if w.healed || w.inQuietTail() || !w.chance(w.faults.elected) {
		return
	}
	w.after(w.between(0, 4*time.Millisecond), func() {
		for _, n := range w.nodes {
			if (n == leader && w.chance(0.6)) || w.chance(0.3) {
				w.crash(n)
			}
		}
	})
}

// link is one direction between two nodes.
type link struct{ from, to string }

// cut breaks links for a while: one, or all of a node, in one direction or both.
func (w *world) cut(wait time.Duration) {
	a, b := pick(w, w.nodes...), pick(w, w.nodes...)
	both, all := w.chance(0.5), w.chance(0.5)
	var links []link
	for _, n := range w.nodes {
		if n == a || (!all && n != b) {
			continue
		}
		links = append(links, link{a.name, n.name})
		if both {
			links = append(links, link{n.name, a.name})
		}
	}
	w.sever(links, wait)
}

func (w *world) sever(links []link, wait time.Duration) {
	w.trace("cut %v for %s", links, wait)
	for _, l := range links {
		w.broken[l]++
	}
	w.after(wait, func() {
		for _, l := range links {
			w.broken[l]--
		}
	})
}

// transfer hands a group over to a random node. Sometimes the old leader receives nothing afterwards, and
// still considers itself the leader.
func (w *world) transfer() {
	group, to := pick(w, w.groups...), pick(w, w.nodes...)
	id := w.replica(group, to)
	for _, n := range w.nodes {
		if n != to && id != 0 && n.leads(group) {
			w.trace("transfer %d from %s to %s", group, n.name, to.name)
			n.stepper.Transfer(group, id, func(error) {})
			n.wake()
			if w.chance(0.5) {
				w.after(w.between(0, 5*time.Millisecond), func() { w.cutInbound(n) })
			}
		}
	}
}

// cutInbound breaks all links to a node for a while.
func (w *world) cutInbound(n *node) {
	var links []link
	for _, x := range w.nodes {
		links = append(links, link{x.name, n.name})
	}
	w.sever(links, w.between(0, 100*time.Millisecond))
}

// transmit sends a raft batch over the simulated network.
func (w *world) transmit(from, to *node, batch []byte) {
	sum := fnv.New64a()
	_, _ = sum.Write(batch) // never fails
	incarnation := from.incarnation
	copies := w.deliver(from, to, func() { to.receive(from.name, incarnation, batch) })
	w.trace("send %s to %s, %d times: %x", from.name, to.name, copies, sum.Sum64())
}

// deliver schedules zero, one or two calls of arrive after a network delay, and returns their number.
func (w *world) deliver(from, to *node, arrive func()) (copies int) {
	copies = 1
	if !w.healed {
		switch {
		case w.broken[link{from.name, to.name}] > 0, w.chance(w.faults.drop):
			copies = 0
		case w.chance(w.faults.double):
			copies = 2
		}
	}
	for range copies {
		wait := w.between(50*time.Microsecond, 2*time.Millisecond)
		if !w.healed && w.chance(w.faults.late) {
			wait = w.between(0, 100*time.Millisecond)
		}
		w.after(wait, arrive)
	}
	return copies
}
