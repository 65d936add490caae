package sim

import (
	"math/rand/v2"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// dedupWorkload tests exactly-once writes, in runs with even seeds. Clients use conditions and both kinds
// of request id, and all clocks jump past the ids' lifetimes while duplicates are in flight. It has its
// own random stream, so it does not affect the other runs.
type dedupWorkload struct {
	rng    *rand.Rand
	recent []*op // the latest writes, whose duplicates may be in flight
}

// recentWrites is the number of writes that may have duplicates in flight.
const recentWrites = 12

func newDedupWorkload(w *world) *dedupWorkload {
	if w.o.Seed%2 != 0 {
		return nil
	}
	return &dedupWorkload{rng: rand.New(rand.NewPCG(w.o.Seed, 1))} //nolint:gosec // runs repeat
}

// startClockJumps simulates pauses of all nodes and clients, at random times in the fault phase.
func (x *dedupWorkload) startClockJumps(w *world) {
	if x == nil {
		return
	}
	w.after(time.Duration(x.rng.Int64N(int64(time.Second))), func() {
		if w.healed {
			return
		}
		pauses := [...]time.Duration{2 * time.Second, table.GeneratedTTL + time.Second, table.KeyedTTL + time.Second}
		pause := pauses[x.rng.IntN(len(pauses))]
		w.trace("stand still for %s", pause)
		w.skipped += pause
		for _, o := range x.recent {
			if x.rng.IntN(2) == 0 && !w.check.tables[o.group].refused[o.command.ID] {
				o.maybeApplied = true
				o.arrive(w.target(o.group))
			}
		}
		x.startClockJumps(w)
	})
}

// prepare draws the kind of id and the conditions of a write, and sets Born to the commit index of a
// random entry node.
func (x *dedupWorkload) prepare(w *world, o *op) {
	if x == nil {
		return
	}
	x.recent = append(x.recent, o)
	if len(x.recent) > recentWrites {
		x.recent = x.recent[1:]
	}
	c := &o.command
	c.Keyed = x.rng.IntN(3) == 0
	n := w.nodes[x.rng.IntN(len(w.nodes))]
	if g := n.gauges[o.group]; n.stepper != nil && g != nil {
		c.Born = g.Commit.Load()
	}
	if c.Op == api.OpBatch {
		return // it has no conditions
	}
	seen := api.Version{Table: api.TableID(o.group), Index: w.check.floor(o.group, c.Key)}
	switch x.rng.IntN(6) {
	case 0:
		c.IfAbsent = true
	case 1:
		c.IfExists = true
	case 2, 3:
		c.IfMatch = []api.Version{{Table: seen.Table, Index: seen.Index / 2}, seen}
	}
}

// proposal returns the entry that a node proposes for a request.
func (o *op) proposal(n *node) []byte {
	if !o.c.w.o.EarlyConditions {
		return o.data
	}
	row, _, err := table.Get(n.db, api.TableID(o.group), o.command.Key)
	if err != nil || !conditionsHold(&o.command, api.TableID(o.group), row.Version) {
		return o.data
	}
	bare := o.command
	bare.IfMatch, bare.IfAbsent, bare.IfExists = nil, false, false
	return wire.AppendCommand(nil, &bare)
}

// conditionsHold reports whether a write's conditions hold for a row of version now; 0 means no row. It
// deliberately shares no code with the state machine.
func conditionsHold(c *wire.Command, of api.TableID, now uint64) bool {
	matches := len(c.IfMatch) == 0
	for _, v := range c.IfMatch {
		matches = matches || (now != 0 && v.Table == of && v.Index == now)
	}
	return matches && (!c.IfAbsent || now == 0) && (!c.IfExists || now != 0)
}

// rejected handles the answer to a write that had no effect.
func (o *op) rejected(a *table.Answer) {
	w := o.c.w
	switch {
	case a.Code == api.CodePreconditionFailed:
		w.after(w.between(50*time.Microsecond, time.Millisecond), func() {
			w.report.Failed++
			w.check.recordFailedCondition(o.group, o.command.ID, a.Version)
			o.finish()
		})
	case a.Code != api.CodeBehind:
		w.check.violation("group %d: a write was answered with %+v", o.group, a)
	case o.c.op != o: // the client has moved on
	case o.maybeApplied:
		// The dedup cache has forgotten the outcome, so the client gives up.
		w.report.Late++
		o.finish()
	default:
		o.command.Born = a.Index
		o.data = wire.AppendCommand(nil, &o.command)
		o.retry(o.tries)
	}
}

// request is a write as its client issued it, with its start time.
type request struct {
	command wire.Command
	began   time.Duration
}

// recordRequest records a write before its first attempt.
func (h *checker) recordRequest(group uint64, c *wire.Command, now time.Duration) {
	h.tables[group].requests[c.ID] = request{*c, now}
}

// checkAnswer checks the answer to the latest entry against the earlier entries and the client's request.
func (h *checker) checkAnswer(group uint64, c *wire.Command, got table.Answer, now time.Duration) {
	t := h.tables[group]
	asked, ok := t.requests[c.ID]
	if !ok {
		asked = request{*c, now}
	}
	index, first := uint64(len(t.entries)), t.first[c.ID]
	keep := table.GeneratedTTL
	if asked.command.Keyed {
		keep = table.KeyedTTL
	}
	row := t.version(c.Key, index-1)
	switch {
	case got.Code == api.CodeBehind:
		if first != 0 && now-asked.began <= keep {
			h.violation("group %d: request %s, which entry %d answered, is forgotten %s after it began", group, c.ID, first, now-asked.began)
		}
		return
	case first != 0:
		if before := t.entries[first-1].answer; got != before {
			h.violation("group %d: entry %d is answered with %+v, its request was done by entry %d with %+v", group, index, got, first, before)
		}
		return
	case conditionsHold(&asked.command, api.TableID(group), row):
		if got.Code != "" || got.Version != index {
			h.violation("group %d: entry %d is answered with %+v, and its conditions hold: the row's version is %d", group, index, got, row)
		}
		h.recordEffect(group, index, &asked.command)
	case got.Code != api.CodePreconditionFailed || got.Version != row:
		h.violation("group %d: entry %d is answered with %+v, and its conditions do not hold: the row's version is %d", group, index, got, row)
	}
	t.first[c.ID] = index
}

// recordFailedCondition checks a failed condition that a client received, with the row's version.
func (h *checker) recordFailedCondition(group uint64, id [16]byte, version uint64) {
	t := h.tables[group]
	first := t.first[id]
	if first == 0 || t.entries[first-1].answer != (table.Answer{Code: api.CodePreconditionFailed, Version: version}) {
		h.violation("group %d: the client of request %s was told that the row has version %d, which entry %d does not say", group, id, version, first)
		return
	}
	t.newest = max(t.newest, first)
}
