package sim

import (
	"bytes"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// sharedLeases is the number of lease ids that the random requests use, from 1.
const sharedLeases = 3

// generator draws the requests of a history table. It looks at the model, so that conditions often hold and revisions
// are often at the edges of the history.
type generator struct {
	w *world
	m *model
}

func (g generator) oneIn(n int) bool { return g.w.rng.IntN(n) == 0 }

// key returns one of a few keys that are prefixes of each other, with the bytes that escaping uses.
func (g generator) key() string {
	return pick(g.w, "\x00", "a", "a\x00", "a\x00\x01", "a\x00\xff", "a\x01", "b", "\xff")
}

func (g generator) span() history.Span {
	switch from := g.key(); g.w.rng.IntN(5) {
	case 0, 1:
		return history.Key(from)
	case 2:
		return history.Span{From: from}
	default:
		return history.Span{From: from, To: g.key()}
	}
}

// value returns a value that is stored in its head, or apart.
func (g generator) value() []byte {
	v := fmt.Append(nil, g.w.rng.IntN(4))
	return bytes.Repeat(v, pick(g.w, 0, 1, 1, 256, 257, 300))
}

func (g generator) lease() history.LeaseID { return history.LeaseID(1 + g.w.rng.IntN(sharedLeases)) }

func (g generator) revision() int64 {
	switch g.w.rng.IntN(6) {
	case 0:
		return max(g.m.floor-1+g.w.rng.Int64N(3), 1)
	case 1:
		return g.m.revision - 1 + g.w.rng.Int64N(3)
	}
	return g.m.floor + g.w.rng.Int64N(g.m.revision-g.m.floor+1)
}

func (g generator) revisionOneIn(n int) int64 {
	if g.oneIn(n) {
		return g.revision()
	}
	return 0
}

func (g generator) read() history.Op {
	q := &history.Range{
		Span: g.span(), Revision: g.revisionOneIn(2), Limit: pick[int64](g.w, 0, 0, 0, 1, 2), KeysOnly: g.oneIn(6), CountOnly: g.oneIn(8),
		Page:     g.oneIn(4),
		Created:  history.Bounds{Min: g.revisionOneIn(12), Max: g.revisionOneIn(12)},
		Modified: history.Bounds{Min: g.revisionOneIn(12), Max: g.revisionOneIn(12)},
	}
	if g.oneIn(3) {
		q.SortBy, q.Descending, q.LimitFirst = history.Field(g.w.rng.IntN(int(history.FieldLease))), g.oneIn(2), g.oneIn(3)
	}
	return history.Op{Range: q}
}

func (g generator) put() history.Op {
	p := &history.Put{Key: g.key(), Previous: g.oneIn(3), KeepLease: g.oneIn(12)}
	p.KeepValue = (len(g.m.rows[p.Key].Value) > 256 && !g.oneIn(4)) || g.oneIn(15)
	if !p.KeepValue {
		p.Value = g.value()
	}
	if id := g.lease(); !p.KeepLease && g.oneIn(3) && (g.m.leases[id].ttl > 0 || g.oneIn(5)) {
		p.Lease = id
	} else if !p.KeepLease && g.oneIn(8) {
		p.TTL = 1 + g.w.rng.Int64N(8)
	}
	return history.Op{Put: p}
}

func (g generator) compare() history.Compare {
	c := history.Compare{Span: history.Key(g.key()), Field: history.Field(1 + g.w.rng.IntN(int(history.FieldLease)))}
	row := g.m.rows[c.Span.From]
	c.Number = [...]int64{
		history.FieldWrites: row.Writes, history.FieldCreated: row.Created, history.FieldModified: row.Modified, history.FieldLease: int64(row.Lease),
	}[c.Field]
	c.Value = row.Value
	if g.oneIn(3) {
		c.Value = g.value()
	}
	if g.oneIn(2) {
		c.Relation = history.Relation(g.w.rng.IntN(4))
	}
	if g.oneIn(4) {
		c.Span = g.span()
	}
	return c
}

// txn returns a valid transaction, which may write unless it is a query.
func (g generator) txn(depth int, query bool) *history.Txn {
	for {
		t := &history.Txn{}
		for range g.w.rng.IntN(3) {
			t.If = append(t.If, g.compare())
		}
		t.Then, t.Else = g.ops(depth, query), g.ops(depth, query)
		if t.Check(history.LimitsOf(api.TableLimits{})) == nil {
			return t
		}
	}
}

func (g generator) ops(depth int, query bool) (ops []history.Op) {
	for range g.w.rng.IntN(5) {
		switch n := g.w.rng.IntN(12); {
		case n < 1 && depth > 0:
			ops = append(ops, history.Op{Txn: g.txn(depth-1, query)})
		case n < 4 || query:
			ops = append(ops, g.read())
		case n < 6:
			ops = append(ops, history.Op{Delete: &history.Delete{Span: g.span(), Previous: g.oneIn(2)}})
		default:
			ops = append(ops, g.put())
		}
	}
	return ops
}

// write returns a command without its id.
func (g generator) write() wire.Command {
	switch n := g.w.rng.IntN(100); {
	case n < 60:
		return wire.Command{Op: api.OpTxn, Value: history.AppendTxn(nil, g.txn(2, false))}
	case n < 66:
		return wire.Command{Op: api.OpCompact, Value: history.AppendCompact(nil, g.revision())}
	case n < 74:
		return leaseCommand(api.OpGrant, g.lease(), g.w.rng.Int64N(12))
	case n < 77:
		return leaseCommand(api.OpRevoke, g.lease(), 0)
	case n < 84:
		changes := []api.Change{{Key: g.key(), Value: g.value()}, {Key: g.key(), Delete: true}, {Key: g.key(), Value: g.value()}}
		if version := g.m.rows[changes[2].Key].Modified; version != 0 && g.oneIn(2) {
			changes[2].IfVersion = api.Version{Table: historyTable, Index: uint64(version)}
		}
		return wire.Command{Op: api.OpBatch, Value: wire.AppendChanges(nil, changes)}
	}
	c := wire.Command{Op: api.OpDelete, Key: g.key(), IfAbsent: g.oneIn(6)}
	if !g.oneIn(4) {
		c.Op, c.Value = api.OpPut, g.value()
	}
	if !c.IfAbsent && g.oneIn(2) {
		c.IfMatch = []api.Version{{Table: historyTable, Index: uint64(g.m.rows[c.Key].Modified)}}
	}
	return c
}

func leaseCommand(op api.Op, id history.LeaseID, ttl int64) wire.Command {
	return wire.Command{Op: op, Value: history.AppendLeaseRequest(nil, history.LeaseRequest{ID: id, TTL: ttl})}
}

// script returns the commands that make the table a history table: a new one, one that had rows before, or a loaded one
// whose revisions are far above its log's indexes. Clients start after the first early of them.
func (g generator) script(configure wire.Command) (commands []wire.Command, early int) {
	load := func(l history.Load) wire.Command {
		return wire.Command{Op: api.OpLoad, Value: history.AppendLoad(nil, &l)}
	}
	row := func(lease history.LeaseID) history.Row {
		return history.Row{Key: g.key(), Value: g.value(), Created: 1 + g.w.rng.Int64N(50), Modified: 50 + g.w.rng.Int64N(50), Writes: 2, Lease: lease}
	}
	switch g.w.rng.IntN(3) {
	case 0:
		for range 4 {
			commands = append(commands, wire.Command{Op: api.OpPut, Key: g.key(), Value: g.value()})
		}
	case 1:
		return []wire.Command{
			load(history.Load{Step: history.LoadBegin}), configure,
			load(history.Load{Step: history.LoadRows, Leases: []history.Lease{{ID: 1, TTL: 5}}, Rows: []history.Row{row(0), row(1), row(0), row(1)}}),
			load(history.Load{Step: history.LoadRows, Rows: []history.Row{row(0), row(1)}, Deletes: []string{g.key()}}),
			load(history.Load{Step: history.LoadOpen, Revision: 1e9}),
		}, 1
	}
	return append(commands, configure), len(commands) + 1
}
