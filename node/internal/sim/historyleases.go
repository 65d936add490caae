package sim

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// abandonedSlack is the time after its TTL for which an abandoned lease may exist in the scenario idle. Each hand-over stops the
// table's clock for a moment, and is followed by mvcc.ExpiryPause.
const abandonedSlack = 10 * time.Second

// latestEnd is the time after its TTL within which a healthy owner ends a lease.
const latestEnd = time.Second

// longTTL is the TTL, in seconds, of the lease that the short ones of the scenario healthy end before.
const longTTL = 30

// holder is a client that keeps one lease alive for a while, and then abandons it. Its times are on the nodes' clocks.
type holder struct {
	id       history.LeaseID
	ttl      time.Duration
	renewing bool
	promised time.Duration // TTL after the last acknowledged grant or renewal was sent
	expired  time.Duration // 0: not yet
}

// expired is called when the model ends a lease.
func (x *historyWorkload) expired(id history.LeaseID) {
	x.w.report.Expiries++
	h := x.holders[id]
	if h == nil {
		return
	}
	h.expired = x.w.clock()
	x.checkPromise(h)
	if h.renewing && x.scenario != unplanned {
		x.w.check.violation("lease %d, which its holder renews, has expired without a fault", id)
	}
}

func (x *historyWorkload) checkPromise(h *holder) {
	if h.expired != 0 && h.expired < h.promised {
		x.w.check.violation("lease %d has expired at %s, and was promised until %s", h.id, h.expired, h.promised)
	}
}

// hold takes one lease after another.
func (x *historyWorkload) hold(s *sender) {
	if x.w.healed {
		return
	}
	ttl, renewals := 5+x.w.rng.Int64N(4), 2+x.w.rng.IntN(20)
	switch x.scenario {
	case unplanned:
		ttl = history.MinTTL + x.w.rng.Int64N(5)
	case idle:
		ttl, renewals = 20+x.w.rng.Int64N(10), 0
	case healthy:
		ttl, renewals = history.MinTTL+x.w.rng.Int64N(3), x.w.rng.IntN(2)
		if len(x.log.leases) == 0 {
			ttl, renewals = longTTL, 0
		}
	case planned:
	}
	h := &holder{id: history.LeaseID(sharedLeases + 1 + len(x.holders)), ttl: time.Duration(ttl) * time.Second}
	x.holders[h.id] = h
	sent := x.w.clock()
	s.send(leaseCommand(api.OpGrant, h.id, ttl), func(a *table.Answer) {
		if a.Code != "" {
			x.after(0, time.Second, func() { x.hold(s) })
			return
		}
		h.renewing, h.promised = true, sent+h.ttl
		x.checkPromise(h)
		put := &history.Txn{Then: []history.Op{{Put: &history.Put{Key: x.draw.key(), Lease: h.id}}}}
		s.send(wire.Command{Op: api.OpTxn, Value: history.AppendTxn(nil, put)}, func(*table.Answer) {})
		x.keepAlive(s, h, renewals)
	})
}

func (x *historyWorkload) keepAlive(s *sender, h *holder, renewals int) {
	if renewals == 0 || x.w.healed {
		x.abandon(s, h)
		return
	}
	wait := max(h.promised-h.ttl*2/3-x.w.clock(), 0) // counted from the sending: an answer may have been frozen on its way
	if x.scenario == unplanned && x.w.chance(0.3) {
		wait = h.ttl + x.w.between(0, mvcc.UpkeepEvery) // the renewal races the expiry
	}
	x.after(wait, wait, func() {
		x.renew(h.id, func(ttl int64, sent time.Duration) {
			if ttl == 0 {
				x.abandon(s, h)
				return
			}
			h.promised = max(h.promised, sent+h.ttl)
			x.checkPromise(h)
			x.keepAlive(s, h, renewals-1)
		})
	})
}

func (x *historyWorkload) abandon(s *sender, h *holder) {
	h.renewing = false
	switch x.scenario {
	case unplanned, planned:
		x.hold(s)
	case idle:
		x.expectEnd(h, abandonedSlack, func() { x.hold(s) })
	case healthy:
		x.expectEnd(h, latestEnd, func() {})
		x.after(0, 12*time.Second, func() { x.hold(s) })
	}
}

// expectEnd checks that a lease has ended some slack after its TTL from now, and then calls next.
func (x *historyWorkload) expectEnd(h *holder, slack time.Duration, next func()) {
	x.after(h.ttl+slack, h.ttl+slack, func() {
		if h.expired == 0 {
			x.w.check.violation("lease %d of %s exists %s after it was abandoned", h.id, h.ttl, h.ttl+slack)
		}
		next()
	})
}

// renew renews a lease, and reports its TTL and when the acknowledged attempt was sent.
func (x *historyWorkload) renew(id history.LeaseID, done func(ttl int64, sent time.Duration)) {
	x.retry(func(n *node, answered func() bool, failed func()) {
		request, sent := x.newID(), x.w.clock()
		if l, exists := x.log.stateAt(n.applied()).leases[id]; x.w.o.History == RenewalBeforeCommit && exists && n.leads(uint64(historyTable)) && answered() {
			done(l.ttl, sent)
		}
		x.propose(n, request, mvcc.RenewalEntry(request, []history.LeaseID{id}), func(a *table.Answer) {
			ttl := int64(0)
			if a.Code == "" {
				ttl = a.History.TTLs[0]
				if ttl != x.log.decisions[a.Index].answer.Leases[0].TTL {
					x.w.check.violation("entry %d renews lease %d for %d s, and the model does not", a.Index, id, ttl)
				}
			}
			if answered() {
				x.acked++
				done(ttl, sent)
			}
		}, failed)
	})
}
