package history

import (
	"encoding/binary"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// rowOverhead is the usual size of an encoded row without its key and value, and minRow the smallest. No row,
// result or lease takes more than maxOverhead besides its content.
const (
	rowOverhead = 16
	minRow      = 6
	maxOverhead = 48
)

// Size returns about the bytes of the encoded row.
func (r *Row) Size() int { return rowOverhead + len(r.Key) + len(r.Value) }

// Size returns about the bytes of the encoded event.
func (e *Event) Size() int {
	if e.Previous == nil {
		return e.Row.Size()
	}
	return e.Row.Size() + e.Previous.Size()
}

// maxSize bounds the bytes of the encoded result.
func (r *Result) maxSize() int {
	n := maxOverhead
	for i := range r.Rows {
		n += maxOverhead + len(r.Rows[i].Key) + len(r.Rows[i].Value)
	}
	for i := range r.Results {
		n += r.Results[i].maxSize()
	}
	return n
}

// maxSize bounds the bytes of the encoded answer.
func (a *Answer) maxSize() int {
	n := 2*maxOverhead + a.Result.maxSize()
	for i := range a.Events {
		n += 2*(maxOverhead-rowOverhead) + a.Events[i].Size()
	}
	if a.Log != nil {
		n += maxOverhead
		for i := range a.Log.Labels {
			n += rowOverhead + len(a.Log.Labels[i].Stamp.Client)
		}
	}
	for i := range a.Leases {
		n += maxOverhead
		for _, key := range a.Leases[i].Keys {
			n += binary.MaxVarintLen16 + len(key)
		}
	}
	return n
}

// Encode returns the form in which the answer travels between processes. It allocates once, and with make: Go
// cannot interrupt the copying or clearing by which append grows a slice, and for 256 MiB that would hold up a garbage
// collection and with it the whole node.
func (a *Answer) Encode() []byte {
	dst := append(make([]byte, 0, a.maxSize()), format)
	dst = binary.AppendVarint(wire.AppendUvarint(wire.AppendUvarint(dst, uint64(a.Table)), a.Term), a.Revision)
	dst = appendResult(dst, &a.Result)
	dst = wire.AppendUvarint(dst, uint64(len(a.Leases)))
	for i := range a.Leases {
		dst = appendLease(dst, &a.Leases[i])
	}
	dst = appendCursor(wire.AppendBool(binary.AppendVarint(dst, a.Floor), a.Lost), a.Next)
	dst = wire.AppendUvarint(dst, uint64(len(a.Events)))
	for i := range a.Events {
		e := &a.Events[i]
		dst = appendFlags(appendRow(dst, &e.Row), e.Deleted, e.Previous != nil)
		if e.Previous != nil {
			dst = appendRow(dst, e.Previous)
		}
	}
	if a.Log != nil {
		dst = appendLog(dst, a.Log)
	}
	return dst
}

// appendLog appends the last part of an answer, which needs feature level 4. The events tell the number of labels.
func appendLog(dst []byte, l *Log) []byte {
	for _, n := range [...]int64{l.Oldest, l.Moment.Revision, l.Moment.Time} {
		dst = binary.AppendVarint(dst, n)
	}
	for _, label := range l.Labels {
		dst = binary.AppendVarint(wire.AppendStamp(dst, label.Stamp), label.TTL)
	}
	return dst
}

func (r reader) log(events int) *Log {
	l := &Log{Oldest: r.number("oldest"), Moment: Moment{Revision: r.number("moment"), Time: r.number("time")}}
	for range events {
		l.Labels = append(l.Labels, Label{Stamp: r.Stamp(), TTL: r.number("ttl")})
	}
	return l
}

// AnswerIn returns the answer that a response has, whether this process has read it or another.
func AnswerIn(resp *api.Response) (*Answer, error) {
	if a, isLocal := resp.Answer.(*Answer); isLocal {
		return a, nil
	}
	return DecodeAnswer(resp.Value)
}

// DecodeAnswer is the inverse of Answer.Encode. Values alias b.
func DecodeAnswer(b []byte) (*Answer, error) {
	r := newReader(b)
	a := &Answer{Header: Header{Table: api.TableID(r.Uvarint("table")), Term: r.Uvarint("term"), Revision: r.number("revision")}}
	a.Result = r.result(0)
	a.Leases = list(r, "leases", 4, r.lease)
	a.Floor = r.number("floor")
	a.Lost = r.Bool("lost")
	a.Next = r.cursor()
	a.Events = list(r, "events", minRow, r.event)
	if len(r.Rest()) > 0 {
		a.Log = r.log(len(a.Events))
	}
	if err := r.Done(); err != nil {
		return nil, err
	}
	return a, nil
}

// list reads a count and as many items, each of at least size bytes.
func list[T any](r reader, field string, size int, item func() T) []T {
	n := r.Count(field, size)
	if n == 0 {
		return nil
	}
	items := make([]T, n)
	for i := 0; i < n && r.Err() == nil; i++ {
		items[i] = item()
	}
	return items
}

func appendRow(dst []byte, row *Row) []byte {
	dst = wire.AppendBytes(wire.AppendString(dst, row.Key), row.Value)
	for _, n := range [...]int64{row.Created, row.Modified, row.Writes, int64(row.Lease)} {
		dst = binary.AppendVarint(dst, n)
	}
	return dst
}

func (r reader) row() Row {
	return Row{
		Key: r.key(), Value: r.Bytes("value", api.MaxHistoryValue),
		Created: r.number("created"), Modified: r.number("modified"), Writes: r.number("writes"), Lease: LeaseID(r.number("lease")),
	}
}

func (r reader) key() string { return r.String("key", api.MaxHistoryKey) }

func (r reader) event() Event {
	e := Event{Row: r.row()}
	var previous bool
	r.flags(&e.Deleted, &previous)
	if previous {
		e.Previous = new(r.row())
	}
	return e
}

func appendResult(dst []byte, res *Result) []byte {
	dst = appendFlags(binary.AppendVarint(binary.AppendVarint(dst, res.Revision), res.Count), res.More, res.Succeeded)
	dst = wire.AppendUvarint(dst, uint64(len(res.Rows)))
	for i := range res.Rows {
		dst = appendRow(dst, &res.Rows[i])
	}
	dst = wire.AppendUvarint(dst, uint64(len(res.Results)))
	for i := range res.Results {
		dst = appendResult(dst, &res.Results[i])
	}
	return dst
}

func (r reader) result(depth int) Result {
	if depth > maxNested+1 {
		r.Fail("result", "nested too deeply")
	}
	res := Result{Revision: r.number("revision"), Count: r.number("count")}
	r.flags(&res.More, &res.Succeeded)
	res.Rows = list(r, "rows", minRow, r.row)
	res.Results = list(r, "results", 5, func() Result { return r.result(depth + 1) })
	return res
}

func appendLease(dst []byte, l *Lease) []byte {
	dst = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(dst, int64(l.ID)), l.TTL), l.Remaining)
	dst = wire.AppendUvarint(dst, uint64(len(l.Keys)))
	for _, key := range l.Keys {
		dst = wire.AppendString(dst, key)
	}
	return dst
}

func (r reader) lease() Lease {
	return Lease{ID: LeaseID(r.number("lease")), TTL: r.number("ttl"), Remaining: r.number("remaining"), Keys: list(r, "keys", 1, r.key)}
}
