package wire

import (
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

const (
	requestFormat  = 1
	responseFormat = 1
	errorFormat    = 1

	// errorLimited is the format of an error with Limited, which needs feature level 4. It has the fields of errorFormat.
	errorLimited = 2

	// responseApplied is the format of a response from a table with history, which needs feature level 3: the applied
	// position, and then a response of responseFormat.
	responseApplied = 2

	maxPrincipal = 1024
	maxCode      = 64
	maxErrorText = 4096 // of an error's message and hint
)

// MaxStoredValue is the size of the largest value that a read can return. Transactions write larger ones than puts.
const MaxStoredValue = api.MaxHistoryValue

// MaxStoredKey bounds the size of a key in the database. The past of a row is stored under its escaped key, which can
// have twice the size.
const MaxStoredKey = 2*api.MaxHistoryKey + 64

// Bits of a request's flags. An unknown one is refused: a condition that is not
// understood must not be skipped.
const (
	requestKeyed = 1 << iota
	requestLocal
	requestIfMatch
	requestIfNoneMatch
	requestIfExists
	requestFlags = 1<<iota - 1
)

// flagsOf returns the flags of a request, between nodes or from a client.
func flagsOf(q *api.Request, keyed bool) uint64 {
	return bit(keyed, requestKeyed) | bit(q.Local, requestLocal) | bit(len(q.IfMatch) > 0, requestIfMatch) |
		bit(q.IfNoneMatch, requestIfNoneMatch) | bit(q.IfExists, requestIfExists)
}

func bit(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// requestFlags reads the flags of a request, and sets the fields of q that consist of a flag alone.
func (r *Reader) requestFlags(q *api.Request) uint64 {
	flags := r.Uvarint("flags")
	if flags&^requestFlags != 0 {
		r.Fail("flags", fmt.Sprintf("unknown bits in %#x", flags))
	}
	q.Local = flags&requestLocal != 0
	q.IfNoneMatch = flags&requestIfNoneMatch != 0
	q.IfExists = flags&requestIfExists != 0
	return flags
}

// AppendRequest appends q. The deadline is encoded as milliseconds after now.
func AppendRequest(dst []byte, q *api.Request, now time.Time) []byte {
	dst = slices.Grow(dst, 96+len(q.Table)+len(q.Key)+len(q.Value)+len(q.Range.From)+len(q.Range.To))
	dst = append(dst, requestFormat)
	dst = AppendUvarint(dst, flagsOf(q, q.Keyed))
	dst = append(dst, q.ID[:]...)
	dst = append(dst, byte(q.Op), q.Hops, byte(q.Principal.Role))
	dst = AppendString(dst, q.Principal.Name)
	var left time.Duration
	if !q.Deadline.IsZero() {
		left = max(q.Deadline.Sub(now), 1)
	}
	dst = AppendUvarint(dst, millis(left))
	dst = appendPosition(dst, q.Born)
	if len(q.IfMatch) > 0 {
		dst = appendTags(dst, q.IfMatch)
	}
	dst = AppendString(dst, q.Table)
	dst = AppendString(dst, q.Key)
	dst = AppendBytes(dst, q.Value)
	dst = AppendChanges(dst, q.Changes)
	dst = AppendString(dst, q.Range.From)
	dst = AppendString(dst, q.Range.To)
	return AppendUvarint(dst, uint64(q.Range.Limit))
}

// DecodeRequest is the inverse of AppendRequest. The deadline counts from now. Values alias b.
func DecodeRequest(b []byte, now time.Time) (*api.Request, error) {
	r := NewReader(b)
	r.format("request format", requestFormat)
	q := &api.Request{}
	flags := r.requestFlags(q)
	q.Keyed = flags&requestKeyed != 0
	q.ID = r.Array16("request id")
	q.Op = api.Op(r.Byte("operation"))
	q.Hops = r.Byte("hops")
	q.Principal.Role = api.Role(r.Byte("role"))
	q.Principal.Name = r.String("principal", maxPrincipal)
	if left := r.millis("deadline"); left > 0 {
		q.Deadline = now.Add(left)
	}
	q.Born = r.position("born")
	if flags&requestIfMatch != 0 {
		q.IfMatch = r.tags("if-match")
	}
	q.Table = r.String("table", api.MaxTable)
	q.Key = r.String("key", api.MaxHistoryKey)
	limit := api.MaxValue
	if q.Op > api.OpScan { // the encoded arguments have their own limits
		limit = MaxFrame
	}
	q.Value = r.Bytes("value", limit)
	q.Changes = r.changeList()
	q.Range.From = r.String("range from", api.MaxHistoryKey+1)
	q.Range.To = r.String("range to", api.MaxHistoryKey+1)
	q.Range.Limit = r.limit("limit")
	if q.Op == api.OpBatch && flags&(requestIfMatch|requestIfNoneMatch|requestIfExists) != 0 {
		r.Fail("flags", "a batch with a condition")
	}
	if err := r.Done(); err != nil {
		return nil, err
	}
	return q, nil
}

// AppendResponse appends p.
func AppendResponse(dst []byte, p *api.Response) []byte {
	return appendResponseBody(appendApplied(dst, p), p)
}

// SplitResponse returns the bytes of AppendResponse in three pieces. The second is the value itself.
func SplitResponse(p *api.Response) [][]byte {
	return [][]byte{appendResponseHead(appendApplied(nil, p), p), p.EncodedValue(), appendResponseTail(nil, p)}
}

func appendApplied(dst []byte, p *api.Response) []byte {
	if p.Applied == (api.Position{}) {
		return dst
	}
	return appendPosition(append(dst, responseApplied), p.Applied)
}

// appendResponseBody appends p without its applied position, in the format that all releases read.
func appendResponseBody(dst []byte, p *api.Response) []byte {
	n := 48 + len(p.EncodedValue())
	for i := range p.Rows {
		n += rowBytes + len(p.Rows[i].Key) + len(p.Rows[i].Value)
	}
	dst = appendResponseHead(slices.Grow(dst, n), p)
	return appendResponseTail(append(dst, p.EncodedValue()...), p)
}

// appendResponseHead appends what precedes the bytes of the value.
func appendResponseHead(dst []byte, p *api.Response) []byte {
	dst = append(dst, responseFormat)
	dst = AppendBool(dst, p.Found)
	dst = append(dst, p.Hops)
	dst = appendPosition(dst, p.Version)
	dst = AppendUvarint(dst, uint64(p.Size))
	dst = AppendUvarint(dst, p.Lag)
	dst = AppendString(dst, p.Owner)
	return AppendUvarint(dst, uint64(len(p.EncodedValue())))
}

func appendResponseTail(dst []byte, p *api.Response) []byte {
	dst = AppendUvarint(dst, uint64(len(p.Rows)))
	for i := range p.Rows {
		row := &p.Rows[i]
		dst = AppendBytes(AppendString(appendPosition(dst, row.Version), row.Key), row.Value)
	}
	return AppendBool(dst, p.More)
}

// DecodeResponse is the inverse of AppendResponse; the value aliases b.
func DecodeResponse(b []byte) (*api.Response, error) {
	r := NewReader(b)
	var applied api.Position
	if len(b) > 0 && b[0] == responseApplied {
		r.Byte("response format")
		applied = r.position("applied")
		if applied == (api.Position{}) {
			r.Fail("applied", "the position is zero")
		}
	}
	r.format("response format", responseFormat)
	p := &api.Response{
		Applied: applied,
		Found:   r.Bool("found"),
		Hops:    r.Byte("hops"),
		Version: r.position("version"),
		Size:    r.size("size"),
		Lag:     r.Uvarint("lag"),
		Owner:   r.String("owner", api.MaxNode),
		Value:   r.Bytes("value", len(b)), // a row's value, or an encoded answer
		Rows:    r.rows(),
		More:    r.Bool("more"),
	}
	if err := r.Done(); err != nil {
		return nil, err
	}
	return p, nil
}

// AppendError appends e. Message and hint are truncated to 4 KiB each.
func AppendError(dst []byte, e *api.Error) []byte {
	format := byte(errorFormat)
	if e.Limited {
		format = errorLimited
	}
	dst = append(dst, format)
	dst = AppendString(dst, clip.To(string(e.Code), maxCode))
	dst = AppendString(dst, clip.To(e.Message, maxErrorText))
	dst = AppendString(dst, clip.To(e.Hint, maxErrorText))
	dst = AppendUvarint(dst, millis(max(e.RetryAfter, 0)))
	dst = AppendString(dst, clip.To(e.Owner, api.MaxNode))
	return appendPosition(dst, e.At)
}

// DecodeError is the inverse of AppendError.
func DecodeError(b []byte) (*api.Error, error) {
	r := NewReader(b)
	limited := len(b) > 0 && b[0] == errorLimited
	if limited {
		r.Byte("error format")
	} else {
		r.format("error format", errorFormat)
	}
	e := &api.Error{
		Limited:    limited,
		Code:       api.Code(r.String("code", maxCode)),
		Message:    r.String("message", maxErrorText),
		Hint:       r.String("hint", maxErrorText),
		RetryAfter: r.millis("retry after"),
		Owner:      r.String("owner", api.MaxNode),
		At:         r.position("at"),
	}
	if err := r.Done(); err != nil {
		return nil, err
	}
	return e, nil
}

func appendPosition(dst []byte, p api.Position) []byte {
	return AppendUvarint(AppendUvarint(dst, uint64(p.Table)), p.Index)
}

func (r *Reader) position(field string) api.Position {
	return api.Position{Table: api.TableID(r.Uvarint(field)), Index: r.Uvarint(field)}
}

// appendTags appends the versions of a condition.
func appendTags(dst []byte, tags []api.Version) []byte {
	dst = AppendUvarint(dst, uint64(len(tags)))
	for _, v := range tags {
		dst = appendPosition(dst, v)
	}
	return dst
}

// tags reads the non-empty version list of a condition.
func (r *Reader) tags(field string) []api.Version {
	n := r.Count(field, 2)
	if r.Err() == nil && (n == 0 || n > api.MaxTags) {
		r.Fail(field, fmt.Sprintf("%d entity tags, want 1 to %d", n, api.MaxTags))
	}
	if r.Err() != nil {
		return nil
	}
	tags := make([]api.Version, n)
	for i := range tags {
		tags[i] = r.position(field)
	}
	return tags
}

// minRow is the smallest encoded row in a response. rowBytes is a row's approximate size without
// key and value.
const (
	minRow   = 4
	rowBytes = 16
)

// rows reads the rows of a scan; their values alias the input.
func (r *Reader) rows() []api.Row {
	n := r.Count("rows", minRow)
	if n > api.MaxRows {
		r.Fail("rows", fmt.Sprintf("%d of them, the limit is %d", n, api.MaxRows))
	}
	if n == 0 || r.Err() != nil {
		return nil
	}
	rows := make([]api.Row, n)
	for i := range rows {
		rows[i] = api.Row{Version: r.position("version"), Key: r.String("key", api.MaxHistoryKey), Value: r.Bytes("value", MaxStoredValue)}
	}
	return rows
}

// limit reads the row limit of a scan.
func (r *Reader) limit(field string) int {
	n := r.Uvarint(field)
	if n > api.MaxRows {
		r.Fail(field, fmt.Sprintf("%d rows, the limit is %d", n, api.MaxRows))
		return 0
	}
	return int(n)
}

// size reads the size of a row's value.
func (r *Reader) size(field string) int {
	n := r.Uvarint(field)
	if n > MaxStoredValue {
		r.Fail(field, fmt.Sprintf("%d bytes, the limit is %d", n, MaxStoredValue))
		return 0
	}
	return int(n)
}

// format reads the version byte of a format of which one version exists.
func (r *Reader) format(field string, want byte) {
	if v := r.Byte(field); v != want {
		r.Fail(field, fmt.Sprintf("%d, this release reads %d", v, want))
	}
}
