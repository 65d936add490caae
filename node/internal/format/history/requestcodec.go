package history

import (
	"encoding/binary"
	"fmt"
	"math"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// format is the first byte of every request and answer.
const format = 1

// Kinds of a transaction's operations. They are in the log: append only.
const (
	kindRange = iota + 1
	kindPut
	kindDelete
	kindTxn
)

// reader adds this package's values to a wire.Reader.
type reader struct{ *wire.Reader }

func newReader(b []byte) reader {
	r := reader{wire.NewReader(b)}
	if v := r.Byte("format"); v != format {
		r.Fail("format", fmt.Sprintf("%d, this release reads %d", v, format))
	}
	return r
}

// number reads what binary.AppendVarint writes.
func (r reader) number(field string) int64 {
	u := r.Uvarint(field)
	return int64(u>>1) ^ -int64(u&1)
}

func appendFlags(dst []byte, flags ...bool) []byte {
	var b byte
	for i, set := range flags {
		if set {
			b |= 1 << i
		}
	}
	return append(dst, b)
}

// flags refuses unknown bits: an option that is not understood must not be skipped.
func (r reader) flags(flags ...*bool) {
	b := r.Byte("flags")
	if b>>len(flags) != 0 {
		r.Fail("flags", fmt.Sprintf("unknown bits in %#x", b))
	}
	for i, set := range flags {
		*set = b&(1<<i) != 0
	}
}

func (r reader) enum(field string, highest uint8) uint8 {
	v := r.Byte(field)
	if v > highest {
		r.Fail(field, fmt.Sprintf("%d is unknown", v))
	}
	return v
}

func appendSpan(dst []byte, s Span) []byte {
	dst = wire.AppendBool(wire.AppendString(dst, s.From), s.Single())
	if s.Single() {
		return dst
	}
	return wire.AppendString(dst, s.To)
}

func (r reader) span() Span {
	from := r.Bytes("span", api.MaxHistoryValue)
	if r.Bool("span") {
		to := string(from) + "\x00"
		return Span{From: to[:len(from)], To: to}
	}
	return Span{From: string(from), To: r.String("span", api.MaxHistoryValue)}
}

// AppendTxn appends the request of api.OpTxn and api.OpQuery.
func AppendTxn(dst []byte, t *Txn) []byte { return appendTxn(append(dst, format), t) }

func appendTxn(dst []byte, t *Txn) []byte {
	dst = wire.AppendUvarint(dst, uint64(len(t.If)))
	for i := range t.If {
		c := &t.If[i]
		dst = append(appendSpan(dst, c.Span), byte(c.Field), byte(c.Relation))
		dst = wire.AppendBytes(binary.AppendVarint(dst, c.Number), c.Value)
	}
	for _, ops := range [2][]Op{t.Then, t.Else} {
		dst = wire.AppendUvarint(dst, uint64(len(ops)))
		for _, op := range ops {
			dst = appendOp(dst, op)
		}
	}
	return dst
}

func appendOp(dst []byte, op Op) []byte {
	switch {
	case op.Range != nil:
		q := op.Range
		dst = append(appendSpan(append(dst, kindRange), q.Span), byte(q.SortBy))
		for _, n := range [...]int64{q.Revision, q.Limit, q.Created.Min, q.Created.Max, q.Modified.Min, q.Modified.Max} {
			dst = binary.AppendVarint(dst, n)
		}
		return appendFlags(dst, q.Descending, q.KeysOnly, q.CountOnly, q.LimitFirst, q.Page, q.Kept)
	case op.Put != nil:
		p := op.Put
		dst = wire.AppendBytes(wire.AppendString(append(dst, kindPut), p.Key), p.Value)
		dst = appendFlags(binary.AppendVarint(dst, int64(p.Lease)), p.KeepValue, p.KeepLease, p.Previous, p.TTL != 0)
		if p.TTL != 0 {
			dst = binary.AppendVarint(dst, p.TTL)
		}
		return dst
	case op.Delete != nil:
		return appendFlags(appendSpan(append(dst, kindDelete), op.Delete.Span), op.Delete.Previous)
	}
	return appendTxn(append(dst, kindTxn), op.Txn)
}

// DecodeTxn is the inverse of AppendTxn. Values alias b.
func DecodeTxn(b []byte) (*Txn, error) {
	r := newReader(b)
	left := MaxParts
	t := r.txn(0, &left)
	if err := r.Done(); err != nil {
		return nil, err
	}
	return t, nil
}

// parts reads the number of compares or operations that follow, and takes them from those that are left.
func (r reader) parts(field string, leastBytes int, left *int) int {
	n := r.Count(field, leastBytes)
	*left -= n
	if n > api.MaxTxnOps || *left < 0 {
		r.Fail(field, fmt.Sprintf("%d of them are too many", n))
		return 0
	}
	return n
}

func (r reader) txn(depth int, left *int) *Txn {
	if depth > maxNested {
		r.Fail("transaction", "nested too deeply")
	}
	t := &Txn{}
	if n := r.parts("compares", 6, left); n > 0 {
		t.If = make([]Compare, n)
	}
	for i := range t.If {
		t.If[i] = Compare{
			Span: r.span(), Field: Field(r.enum("field", uint8(FieldLease))), Relation: Relation(r.enum("relation", uint8(NotEqual))),
			Number: r.number("operand"), Value: r.Bytes("operand", api.MaxHistoryValue),
		}
	}
	t.Then = r.ops(depth, left)
	t.Else = r.ops(depth, left)
	return t
}

func (r reader) ops(depth int, left *int) []Op {
	n := r.parts("operations", 4, left)
	if n == 0 || r.Err() != nil {
		return nil
	}
	ops := make([]Op, n)
	for i := range ops {
		ops[i] = r.op(depth, left)
	}
	return ops
}

func (r reader) op(depth int, left *int) Op {
	switch kind := r.Byte("operation"); kind {
	case kindRange:
		q := &Range{Span: r.span(), SortBy: Field(r.enum("sort", uint8(FieldValue)))}
		for _, n := range [...]*int64{&q.Revision, &q.Limit, &q.Created.Min, &q.Created.Max, &q.Modified.Min, &q.Modified.Max} {
			*n = r.number("range")
		}
		r.flags(&q.Descending, &q.KeysOnly, &q.CountOnly, &q.LimitFirst, &q.Page, &q.Kept)
		return Op{Range: q}
	case kindPut:
		p := &Put{Key: r.String("key", api.MaxHistoryKey), Value: r.Bytes("value", api.MaxHistoryValue), Lease: LeaseID(r.number("lease"))}
		var expires bool
		r.flags(&p.KeepValue, &p.KeepLease, &p.Previous, &expires)
		if expires {
			p.TTL = r.number("ttl")
			if p.TTL <= 0 || p.Lease != 0 || p.KeepLease {
				r.Fail("ttl", "it is not positive, or the put has a lease")
			}
		}
		return Op{Put: p}
	case kindDelete:
		d := &Delete{Span: r.span()}
		r.flags(&d.Previous)
		return Op{Delete: d}
	case kindTxn:
		return Op{Txn: r.txn(depth+1, left)}
	default:
		r.Fail("operation", fmt.Sprintf("kind %d is unknown", kind))
		return Op{}
	}
}

// ReleaseKept stands for the revision in a request of api.OpCompact. With it an admin tells the owner to discard the
// compacted revisions that the table keeps by default. The table refuses it as compacted, like any other low revision.
const ReleaseKept = math.MinInt64

// AppendCompact appends the request of api.OpCompact.
func AppendCompact(dst []byte, revision int64) []byte {
	return binary.AppendVarint(append(dst, format), revision)
}

// DecodeCompact is the inverse of AppendCompact.
func DecodeCompact(b []byte) (revision int64, err error) {
	r := newReader(b)
	revision = r.number("revision")
	return revision, r.Done()
}

// AppendLeaseRequest appends q.
func AppendLeaseRequest(dst []byte, q LeaseRequest) []byte {
	dst = binary.AppendVarint(binary.AppendVarint(append(dst, format), int64(q.ID)), q.TTL)
	return appendFlags(dst, q.Keys, q.All, q.Locks)
}

// DecodeLeaseRequest is the inverse of AppendLeaseRequest.
func DecodeLeaseRequest(b []byte) (LeaseRequest, error) {
	r := newReader(b)
	q := LeaseRequest{ID: LeaseID(r.number("lease")), TTL: r.number("ttl")}
	r.flags(&q.Keys, &q.All, &q.Locks)
	return q, r.Done()
}

// AppendPoll appends the request of api.OpPoll.
func AppendPoll(dst []byte, p Poll) []byte {
	dst = appendSpan(appendCursor(append(dst, format), p.From), p.Span)
	dst = appendFlags(dst, p.Previous, p.Confirm, p.Wait, p.Log, p.KeysOnly, p.Time != 0)
	if p.Time != 0 {
		dst = binary.AppendVarint(dst, p.Time)
	}
	return dst
}

// DecodePoll is the inverse of AppendPoll.
func DecodePoll(b []byte) (Poll, error) {
	r := newReader(b)
	p := Poll{From: r.cursor(), Span: r.span()}
	var timed bool
	r.flags(&p.Previous, &p.Confirm, &p.Wait, &p.Log, &p.KeysOnly, &timed)
	if timed {
		p.Time = r.number("time")
	}
	if timed && p.Time == 0 {
		r.Fail("time", "it is 0")
	}
	return p, r.Done()
}

func appendCursor(dst []byte, c Cursor) []byte {
	return wire.AppendUvarint(binary.AppendVarint(dst, c.Revision), uint64(c.N))
}

func (r reader) cursor() Cursor {
	revision := r.number("cursor")
	n := r.Uvarint("cursor")
	if n > 1<<32-1 {
		r.Fail("cursor", "the number has more than 32 bits")
	}
	return Cursor{Revision: revision, N: uint32(n)}
}
