package scale

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/state/meta"
)

// changes tracks when the metadata last recorded progress of the moves.
type changes struct {
	view   *meta.View
	tables map[api.TableID]time.Time // by moving table: the last change of its record
	last   time.Time                 // the last change of any move or member
}

// track updates the times from a view.
func (c *changes) track(v *meta.View, now time.Time) {
	if v == c.view {
		return
	}
	if c.view == nil || !slices.Equal(v.Members, c.view.Members) {
		c.last = now
	}
	tables := map[api.TableID]time.Time{}
	for _, t := range v.Tables {
		if !t.Moving() {
			continue
		}
		since, known := c.tables[t.ID]
		if known {
			was, _ := c.view.Table(t.ID)
			known = slices.Equal(was.Replicas, t.Replicas)
		}
		if !known {
			since = now
			c.last = now
		}
		tables[t.ID] = since
	}
	if len(tables) != len(c.tables) {
		c.last = now
	}
	c.view = v
	c.tables = tables
}

// overdue returns the moving tables whose records are older than balance.StalledAfter.
func (c *changes) overdue(now time.Time) []api.TableID {
	var out []api.TableID
	for id, since := range c.tables {
		if now.Sub(since) >= balance.StalledAfter {
			out = append(out, id)
		}
	}
	return out
}

// AnswerWaits answers wire.MethodWaits: the moves that this node carries out, and the copies to it
// that have stopped.
func (c *Controller) AnswerWaits(context.Context, []byte) ([]byte, error) {
	all := c.o.Waits()
	for id, a := range c.local.arriving() {
		if idle := time.Since(a.advanced); idle >= balance.StalledAfter {
			all = append(all, wire.MoveWait{Table: id, For: idle, What: fmt.Sprintf("its copy to node %s, which has stopped at %.0f %%", c.o.Node, 100*a.part)})
		}
	}
	return wire.AppendMoveWaits(nil, &all), nil
}

// waitsOf returns a node's reports; none if it does not answer.
func (c *Controller) waitsOf(ctx context.Context, node string) []wire.MoveWait {
	var b []byte
	var err error
	if node == c.o.Node {
		b, err = c.AnswerWaits(ctx, nil)
	} else {
		b, err = c.o.Ask(ctx, node, wire.MethodWaits, nil)
	}
	var all []wire.MoveWait
	if err == nil {
		all, err = wire.DecodeMoveWaits(b)
	}
	if err != nil {
		c.o.Log.DebugContext(ctx, "waiting moves not reported", "peer", node, "error", err)
	}
	return all
}

// stalls returns the causes of the overdue moves that make no progress, and that of the metadata's voters.
func (u *usage) stalls(in *balance.Input, overdue []api.TableID) map[api.TableID]balance.Stall {
	out := map[api.TableID]balance.Stall{}
	for _, w := range u.waits[api.MetaGroup] {
		if w.For >= balance.StalledAfter {
			out[api.MetaGroup] = balance.Stall{For: w.What}
		}
	}
	receiving := map[string]bool{}
	for id := range u.arriving {
		if t, exists := in.View.Table(id); exists {
			_, to := t.Route()
			for _, node := range to {
				receiving[node] = true
			}
		}
	}
	for _, id := range overdue {
		if s := u.stall(in, id, receiving); s.For != "" {
			out[id] = s
		}
	}
	return out
}

// stall returns the cause of one overdue move, or the zero value if it makes progress.
func (u *usage) stall(in *balance.Input, id api.TableID, receiving map[string]bool) balance.Stall {
	reports := u.waits[id]
	if len(reports) == 0 {
		return balance.Stall{For: "an owner: no node that answers reports on the move"}
	}
	_, arriving := u.arriving[id]
	var out balance.Stall
	for _, w := range reports {
		room, known := u.room[w.Receiver]
		switch {
		case w.For < balance.StalledAfter:
		case w.Receiver == "":
			return balance.Stall{For: w.What}
		case arriving:
		case known && room < u.bytes[id]:
			out = balance.Stall{For: "disk space on node " + w.Receiver}
		case receiving[w.Receiver] || in.Unchanged < balance.StalledAfter:
			out = balance.Stall{For: "its turn to be copied to node " + w.Receiver, Queued: true}
		default:
			out = balance.Stall{For: w.What}
		}
	}
	return out
}
