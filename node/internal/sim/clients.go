package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// client sends one request at a time, and retries it until it is answered.
type client struct {
	w      *world
	number int
	count  int // requests so far
	op     *op // the pending request, or nil
}

// op is one request of a client.
type op struct {
	c            *client
	group        uint64
	command      wire.Command
	data         []byte   // the command as it is proposed; nil: a read
	keys         []string // the rows that a read returns atomically
	floor        uint64   // the latest entry observed by any client when the request was first sent
	tries        int
	began        time.Duration
	maybeApplied bool // an attempt may have been applied
}

// next begins another request, until the end of the run.
func (c *client) next() {
	c.op = nil
	if c.w.healed {
		return
	}
	if wait := c.w.idleUntil - c.w.now; wait > 0 {
		c.w.after(wait, c.next)
		return
	}
	if c.w.inQuietTail() {
		c.w.after(faultPhase-c.w.now, c.next)
		return
	}
	c.count++
	o := &op{c: c, group: pick(c.w, c.w.groups...), began: c.w.now}
	o.floor = c.w.check.newest(o.group)
	key := keyOf(c.w.rng.IntN(rowCount))
	if c.w.chance(0.2) {
		o.keys = []string{key}
		c.w.batches.read(o)
	} else {
		c.write(o, key)
	}
	c.op = o
	o.try()
}

// write makes o a write of the row, or a batch that begins with it.
func (c *client) write(o *op, key string) {
	o.command = wire.Command{Op: api.OpPut, Key: key, Value: fmt.Appendf(nil, "%d of client %d", c.count, c.number)}
	if c.w.chance(0.1) {
		o.command.Value = append(o.command.Value, make([]byte, c.w.rng.IntN(4<<10))...)
	}
	o.command.ID = api.RequestID{0: byte(c.number) + 1}
	binary.BigEndian.PutUint64(o.command.ID[8:], uint64(c.count))
	c.w.batches.write(o)
	c.w.dedup.prepare(c.w, o)
	o.command.Hash = o.command.RequestHash(api.TableID(o.group))
	o.data = wire.AppendCommand(nil, &o.command)
	c.w.check.recordRequest(o.group, &o.command, c.w.clock())
}

// try sends the request to a node, and schedules a retry for when it times out.
func (o *op) try() {
	w := o.c.w
	o.tries++
	if o.tries > 1 {
		w.report.Resent++
	}
	try := o.tries
	n := w.target(o.group)
	if o.data == nil && w.o.FollowerReads && w.chance(0.5) {
		n = pick(w, w.nodes...)
	}
	w.after(w.between(50*time.Microsecond, time.Millisecond), func() { o.arrive(n) })
	w.after(100*time.Millisecond, func() { o.timeout(try) })
}

// timeout retries an unanswered attempt, which may have been applied.
func (o *op) timeout(try int) {
	if o.c.op == o && o.tries == try {
		o.maybeApplied = true
	}
	o.retry(try)
}

// retry resends the request unless it was answered or a later attempt has begun. During the fault phase a
// client gives up after a second, without knowing the outcome.
func (o *op) retry(try int) {
	switch {
	case o.c.op != o || o.tries != try:
	case !o.c.w.healed && o.c.w.now-o.began > time.Second:
		o.c.next()
	default:
		o.try()
	}
}

// target picks a node for a request, usually one of those that consider themselves the leader.
func (w *world) target(group uint64) *node {
	var leaders []*node
	for _, n := range w.nodes {
		if n.leads(group) {
			leaders = append(leaders, n)
		}
	}
	if len(leaders) == 0 || w.chance(0.25) {
		return pick(w, w.nodes...)
	}
	return pick(w, leaders...)
}

// arrive delivers the request to a node.
func (o *op) arrive(n *node) {
	if n.stepper == nil || n.deferIfHalted(func() { o.arrive(n) }) {
		return
	}
	incarnation := n.incarnation
	if o.data == nil {
		n.read(o.group, func(err error) {
			if n.alive(incarnation) {
				o.answerRead(n, err)
			}
		})
	} else {
		n.stepper.Propose(o.group, o.command.ID, o.proposal(n), func(a any, err error) {
			if n.alive(incarnation) {
				o.answerWrite(n, a, err)
			}
		})
	}
	n.wake()
}

// answerWrite sends the result of a write from a node to the client.
func (o *op) answerWrite(n *node, answer any, err error) {
	w := o.c.w
	if err != nil {
		o.refused(n, err)
		return
	}
	a, ok := answer.(*table.Answer)
	if !ok {
		w.check.violation("group %d: a write was answered with %+v", o.group, answer)
		return
	}
	if a.Code != "" {
		o.rejected(a)
		return
	}
	w.after(w.between(50*time.Microsecond, time.Millisecond), func() {
		w.trace("ack %d %x by %s: %d", o.group, o.command.ID, n.name, a.Version)
		w.check.recordAck(o.group, &o.command, o.floor, a.Version)
		if o.command.Op == api.OpBatch {
			w.report.Batches++
		}
		if !w.healed && w.chance(0.05) {
			o.arrive(w.target(o.group)) // a proxy sends it once more
		}
		o.finish()
	})
}

// answerRead sends the result of a read to the client, with the node's current rows.
func (o *op) answerRead(n *node, err error) {
	w := o.c.w
	if err != nil {
		o.refused(n, err)
		return
	}
	rows, err := n.rows(o.group)
	if err != nil {
		w.check.violation("node %s: %v", n.name, err)
		return
	}
	w.after(w.between(50*time.Microsecond, time.Millisecond), func() {
		if o.c.op != o {
			return // the client has moved on
		}
		w.trace("read %d %v by %s: %v", o.group, o.keys, n.name, versions(o.keys, rows))
		w.report.Reads++
		if len(o.keys) > 1 {
			w.report.Scans++
		}
		w.check.recordRead(o.group, o.floor, o.keys, rows)
		o.finish()
	})
}

// refused sends the request again soon, to another node.
func (o *op) refused(n *node, err error) {
	switch {
	case errors.Is(err, rafthost.ErrNotLeader), errors.Is(err, rafthost.ErrUnknown), errors.Is(err, rafthost.ErrNotFollowing):
	case errors.Is(err, rafthost.ErrNoGroup) && o.c.w.o.Reshape:
	default:
		o.c.w.check.violation("node %s refuses a request: %v", n.name, err)
		return
	}
	w := o.c.w
	o.maybeApplied = o.maybeApplied || errors.Is(err, rafthost.ErrUnknown)
	if errors.Is(err, rafthost.ErrNotLeader) && o.data != nil && o.tries == 1 && !o.maybeApplied && o.c.op == o && w.chance(0.3) {
		// The write had no effect, so the client may abandon it.
		w.check.recordRefusal(o.group, o.command.ID)
		o.finish()
		return
	}
	try := o.tries
	w.after(w.between(time.Millisecond, 20*time.Millisecond), func() { o.retry(try) })
}

// finish ends the request if it is still pending, and schedules the next.
func (o *op) finish() {
	if c := o.c; c.op == o {
		c.op = nil
		c.w.after(c.w.between(0, 20*time.Millisecond), c.next)
	}
}
