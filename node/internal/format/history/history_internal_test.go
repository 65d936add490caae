package history

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
)

func put(key string) Op      { return Op{Put: &Put{Key: key}} }
func del(from, to string) Op { return Op{Delete: &Delete{Span: Span{from, to}}} }
func nest(then, or []Op) Op  { return Op{Txn: &Txn{Then: then, Else: or}} }
func branch(ops ...Op) []Op  { return ops }
func reads(n int) (ops []Op) {
	for range n {
		ops = append(ops, Op{Range: &Range{Span: Key("k")}})
	}
	return ops
}

func TestCheckRefusesInvalidTransactions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		then []Op
		want error
	}{
		"two puts of one key":                  {branch(put("a"), put("a")), ErrDuplicateKey},
		"a put within a delete":                {branch(put("b"), del("a", "c")), ErrDuplicateKey},
		"a put at the end of a delete":         {branch(put("c"), del("a", "c")), nil},
		"a put within a delete without an end": {branch(put("b"), del("a", "")), nil},
		"deletes that overlap":                 {branch(del("a", "c"), del("b", "d")), nil},
		"one key in both nested branches":      {branch(nest(branch(put("a")), branch(put("a")))), nil},
		"one key in two nested transactions":   {branch(nest(branch(put("a")), nil), nest(nil, branch(put("a")))), ErrDuplicateKey},
		"a put within a nested delete":         {branch(put("a"), nest(nil, branch(del("a", "b")))), ErrDuplicateKey},
		"an empty key":                         {branch(put("")), ErrEmptyKey},
		"an empty operation":                   {branch(Op{}), ErrEmptyKey},
		"a value that is kept":                 {branch(Op{Put: &Put{Key: "a", Value: []byte("v"), KeepValue: true}}), ErrValueProvided},
		"a lease that is kept":                 {branch(Op{Put: &Put{Key: "a", Lease: 1, KeepLease: true}}), ErrLeaseProvided},
		"the most operations":                  {reads(api.DefaultTxnOps), nil},
		"one operation more":                   {reads(api.DefaultTxnOps + 1), ErrTooManyOps},
		"nested operations count too":          {append(reads(64), nest(reads(64), nil)), ErrTooManyOps},
		"a large nested value":                 {branch(nest(nil, branch(Op{Put: &Put{Key: "a", Value: make([]byte, api.DefaultRequestBytes)}}))), ErrRequestSize},
	} {
		err := (&Txn{Then: c.then}).Check(LimitsOf(api.TableLimits{}))
		if !errors.Is(err, c.want) || (err != nil && api.CodeOf(err) == "") {
			t.Errorf("%s: got %v, want %v as an API error", name, err, c.want)
		}
	}
	if err := (&Txn{Else: branch(put(strings.Repeat("k", api.MaxHistoryKey+1)))}).Check(LimitsOf(api.TableLimits{})); api.CodeOf(err) != api.CodeBadRequest {
		t.Errorf("a long key: %v", err)
	}
}

func sampleTxn() *Txn {
	return &Txn{
		If: []Compare{{Span: Key("a\x00"), Field: FieldValue, Relation: NotEqual, Number: -3, Value: []byte("v")}},
		Then: branch(
			Op{Range: &Range{Span{"a", ""}, 7, 8, FieldCreated, true, false, true, true, true, true, Bounds{1, 2}, Bounds{3, 4}}},
			Op{Put: &Put{Key: "\xff", Value: []byte("v"), Lease: -9, KeepLease: true}},
			Op{Put: &Put{Key: "t", Value: []byte("v"), TTL: 30}},
		),
		Else: branch(nest(branch(Op{Delete: &Delete{Span: Span{"a", "b"}, Previous: true}}), nil)),
	}
}

func sampleAnswer() *Answer {
	row := Row{Key: "k", Value: []byte("v"), Created: 1, Modified: 2, Writes: 3, Lease: -4}
	return &Answer{
		Header: Header{Table: 1, Term: 2, Revision: 3},
		Result: Result{Revision: 3, Succeeded: true, Results: []Result{{Rows: []Row{row}, Count: 5, More: true}}},
		Leases: []Lease{{ID: 1, TTL: 2, Remaining: 3, Keys: []string{"a", "b"}}},
		Floor:  2, Lost: true, Next: Cursor{3, 1}, Events: []Event{{Row: row}, {Row: Row{Key: "k", Modified: 3}, Deleted: true, Previous: &row}},
	}
}

func roundTrip[T any](t *testing.T, want T, encode func([]byte, T) []byte, decode func([]byte) (T, error)) {
	t.Helper()
	if got, err := decode(encode(nil, want)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestDecodersInvertEncoders(t *testing.T) {
	t.Parallel()
	roundTrip(t, sampleTxn(), AppendTxn, DecodeTxn)
	roundTrip(t, sampleAnswer(), appendAnswer, DecodeAnswer)
	roundTrip(t, -1, AppendCompact, DecodeCompact)
	roundTrip(t, LeaseRequest{ID: -1, TTL: 5, All: true}, AppendLeaseRequest, DecodeLeaseRequest)
	roundTrip(t, Poll{From: Cursor{9, 2}, Span: Span{"a", "b"}, Previous: true, Wait: true}, AppendPoll, DecodePoll)
}

func FuzzDecodeRequests(f *testing.F) {
	f.Add(AppendTxn(nil, sampleTxn()))
	f.Add(AppendLoad(nil, &Load{LoadRows, []Lease{{ID: 7, TTL: 9}}, []Row{{"k", []byte("v"), 1, 2, 3, 7}}, []string{"d"}, 5}))
	f.Add(AppendPoll(nil, Poll{Span: Key("a")}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if txn, err := DecodeTxn(b); err == nil {
			_ = txn.Check(LimitsOf(api.TableLimits{}))
			roundTrip(t, txn, AppendTxn, DecodeTxn)
		}
		if p, err := DecodePoll(b); err == nil {
			roundTrip(t, p, AppendPoll, DecodePoll)
		}
		if q, err := DecodeLeaseRequest(b); err == nil {
			roundTrip(t, q, AppendLeaseRequest, DecodeLeaseRequest)
		}
		if revision, err := DecodeCompact(b); err == nil {
			roundTrip(t, revision, AppendCompact, DecodeCompact)
		}
		if l, err := DecodeLoad(b); err == nil {
			roundTrip(t, l, AppendLoad, DecodeLoad)
		}
	})
}

func FuzzDecodeAnswer(f *testing.F) {
	f.Add(sampleAnswer().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if a, err := DecodeAnswer(b); err == nil {
			roundTrip(t, a, appendAnswer, DecodeAnswer)
		}
	})
}

func appendAnswer(dst []byte, a *Answer) []byte { return append(dst, a.Encode()...) }

func TestAnswerWithTheLongestNumbersIsEncodedInOneAllocation(t *testing.T) {
	const most = math.MinInt64
	row := Row{Key: strings.Repeat("k", 200), Value: make([]byte, 1<<20), Created: most, Modified: most, Writes: most, Lease: most}
	result := Result{Revision: most, Count: most, Rows: slices.Repeat([]Row{row}, 10)}
	result.Results = []Result{result, {Revision: most, Count: most}}
	for _, a := range []Answer{
		{Result: result},
		{Events: slices.Repeat([]Event{{Row: row, Previous: &row}}, 10)},
		{Leases: slices.Repeat([]Lease{{ID: most, TTL: most, Remaining: most, Keys: []string{row.Key}}}, 10)},
	} {
		a.Header, a.Floor, a.Next = Header{math.MaxUint64, math.MaxUint64, most}, most, Cursor{most, math.MaxUint32}
		if got := a.Encode(); cap(got) != a.maxSize() {
			t.Errorf("%d bytes have outgrown %d", len(got), a.maxSize())
		}
	}
}

func TestRaisedLimitsStillBoundValuesAndNesting(t *testing.T) {
	t.Parallel()
	highest := Limits{Ops: api.MaxTxnOps, Bytes: api.MaxRequestBytes}
	reads := func(n int) []Op { return slices.Repeat([]Op{{Range: &Range{Span: Key("k")}}}, n) }
	deep := &Txn{}
	for range maxNested + 1 {
		deep = &Txn{Then: []Op{{Txn: deep}}}
	}
	for name, c := range map[string]struct {
		then []Op
		says string
	}{
		"the most operations": {reads(api.MaxTxnOps), "<nil>"},
		"one more":            {reads(api.MaxTxnOps + 1), "the limit is 16384"},
		"a large value":       {[]Op{{Put: &Put{Key: "k", Value: make([]byte, api.MaxHistoryValue+1)}}}, "a value has"},
		"many transactions":   {slices.Repeat([]Op{{Txn: &Txn{}}}, maxNested+1), "nested"},
		"many in all":         {slices.Repeat([]Op{{Txn: &Txn{Then: reads(4000)}}}, maxNested), "nested"},
		"too deep":            {deep.Then, "nested"},
	} {
		txn := &Txn{Then: c.then}
		err := txn.Check(highest)
		if !strings.Contains(fmt.Sprint(err), c.says) {
			t.Errorf("%s: %v", name, err)
		}
		if _, undecoded := DecodeTxn(AppendTxn(nil, txn)); err == nil && undecoded != nil {
			t.Errorf("%s: %v", name, undecoded)
		}
	}
}
