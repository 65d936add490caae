package sim

import (
	"encoding/binary"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// Times of the clients of a history run, on the nodes' clocks.
const (
	attemptTimeout = time.Second
	maxLatency     = 25 * time.Millisecond // between a client and a node
)

// sender sends the writes of one client, as the router does.
type sender struct {
	x    *historyWorkload
	born uint64
}

func (x *historyWorkload) newID() (id api.RequestID) {
	x.ids++
	binary.BigEndian.PutUint64(id[8:], x.ids)
	return id
}

// retry calls attempt on a node, again and again, until it reports an answer. attempt calls failed for an early retry.
func (x *historyWorkload) retry(attempt func(n *node, answered func() (first bool), failed func())) {
	x.waiting++
	done, tries := false, 0
	var try func()
	try = func() {
		tries++
		this := tries
		again := func() {
			if !done && tries == this {
				x.w.report.Resent++
				try()
			}
		}
		x.after(attemptTimeout, attemptTimeout, again)
		x.after(0, maxLatency, func() {
			x.reach(func(n *node) {
				attempt(n, func() bool {
					first := !done
					done = true
					if first {
						x.waiting--
					}
					return first
				}, func() { x.after(100*time.Millisecond, 300*time.Millisecond, again) })
			})
		})
	}
	try()
}

// reach delivers a request to a node. A halted node loses it.
func (x *historyWorkload) reach(f func(*node)) {
	n := x.owner()
	if n == nil || x.scenario == unplanned {
		n = x.w.target(uint64(historyTable))
	}
	if n.running() {
		f(n)
		n.wake()
	}
}

// propose proposes an entry on a node, and calls one of the two functions outside the node's pass.
func (x *historyWorkload) propose(n *node, id api.RequestID, entry []byte, answered func(*table.Answer), failed func()) {
	incarnation := n.incarnation
	n.stepper.Propose(uint64(historyTable), id, entry, func(answer any, _ error) {
		a, ok := answer.(*table.Answer)
		switch {
		case !n.alive(incarnation):
		case ok:
			x.after(0, maxLatency, func() { answered(a) })
		default:
			failed()
		}
	})
}

// send sends a write until it is answered. Some writes are repeated long afterwards.
func (s *sender) send(c wire.Command, done func(*table.Answer)) {
	x := s.x
	if c.Op != wire.OpConfigure {
		c.ID, c.Born, c.Keyed = x.newID(), s.born, x.w.chance(0.3)
		c.Hash = c.RequestHash(historyTable)
	}
	entry := wire.AppendCommand(nil, &c)
	x.retry(func(n *node, answered func() bool, failed func()) {
		x.propose(n, c.ID, entry, func(a *table.Answer) {
			x.checkResponse(n, &c, a)
			if !answered() {
				return
			}
			s.born = max(s.born, a.Index)
			if x.w.o.History == RevisionAsPosition {
				s.born = max(s.born, a.Version)
			}
			if a.Code == "" && x.log.on {
				x.acked, x.newest = x.acked+1, max(x.newest, int64(a.Version))
			}
			done(a)
		}, failed)
	})
	if c.Op == wire.OpConfigure || !x.w.chance(0.3) {
		return
	}
	x.after(0, pick(x.w, 10*time.Second, 60*time.Second), func() {
		if !x.w.healed && x.log.first[c.ID] != nil {
			x.reach(func(n *node) {
				x.propose(n, c.ID, entry, func(a *table.Answer) { x.checkResponse(n, &c, a) }, func() {})
			})
		}
	})
}

// checkResponse builds the response to a write on the node that applied it, which has moved on since.
func (x *historyWorkload) checkResponse(n *node, c *wire.Command, a *table.Answer) {
	if a.Code != "" || a.History == nil || c.Op == wire.OpConfigure || !n.running() || n.applied() < a.Index {
		return
	}
	call, err := table.DecodeCall(c.Op, c.Value)
	var got *history.Answer
	if err == nil {
		got, err = call.Written(a.History, n.openHistory)
	}
	first := x.log.first[c.ID]
	switch {
	case err != nil:
		x.w.check.violation("node %s cannot answer entry %d: %v", n.name, a.Index, err)
	case !got.Lost:
		x.w.report.Responses++
		x.compare(fmt.Sprintf("the response to entry %d from node %s", a.Index, n.name), got, &first.answer)
	case x.log.stateAt(n.applied()).clock-first.state.clock < mvcc.TrimDelay || got.Revision != first.answer.Revision:
		x.w.check.violation("node %s has lost the response to entry %d too early: %+v", n.name, a.Index, got)
	default:
		x.w.report.Trimmed++
	}
}

func (n *node) applied() uint64 { return n.gauges[uint64(historyTable)].Applied.Load() }

func (n *node) openHistory() (*mvcc.Reader, error) {
	r, err := table.OpenHistory(n.db, historyTable)
	if err == nil {
		r.InjectDefect(n.w.o.MVCC)
		r.UseCounts(&n.counts)
	}
	return r, err
}

// runScript sends commands one after another, and starts the clients once early of them have succeeded.
func (x *historyWorkload) runScript(s *sender, commands []wire.Command, early int) {
	if len(commands) == 0 {
		return
	}
	s.send(commands[0], func(a *table.Answer) {
		if a.Code != api.CodeBehind { // otherwise it is sent again, with a later Born
			commands, early = commands[1:], early-1
			if early == 0 {
				x.startClients()
			}
		}
		x.runScript(s, commands, early)
	})
}

func (x *historyWorkload) startClients() {
	x.hold(&sender{x: x})
	if x.scenario == idle || x.scenario == healthy {
		x.acked += MinAcked // the run is about entries that do not come
		return
	}
	for range 2 {
		x.work(&sender{x: x})
		x.watch(history.Poll{})
	}
}

// work sends random writes and reads. They come in bursts, so that entries share batches.
func (x *historyWorkload) work(s *sender) {
	next := func() {
		x.after(0, pick(x.w, time.Millisecond, time.Millisecond, 8*time.Second), func() { x.work(s) })
	}
	switch n := x.w.rng.IntN(100); {
	case x.w.healed:
	case n < 25:
		x.query(&table.Call{Op: api.OpQuery, Txn: x.draw.txn(1, true)}, next)
	case n < 30:
		x.query(&table.Call{Op: api.OpLeases, Lease: history.LeaseRequest{ID: x.draw.lease(), Keys: true}}, next)
	case n < 35:
		x.renew(x.draw.lease(), func(int64, time.Duration) { next() })
	case n < 45:
		s.send(x.draw.write(), func(*table.Answer) {})
		x.work(s)
	default:
		s.send(x.draw.write(), func(*table.Answer) { next() })
	}
}
