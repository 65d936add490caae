package api

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/clip"
)

// Op is a request's operation on a row.
//
// Deprecated: internal to tidal.
type Op uint8

// The operations. Their numbers are on disk and on the wire: append only.
//
// Deprecated: internal to tidal.
const (
	OpGet Op = iota + 1
	OpHead
	OpPut
	OpDelete
	OpBatch
	OpScan

	// The operations of history tables. Request.Value and Response.Value hold their encoded arguments and results.

	OpTxn     // a transaction that may write
	OpQuery   // a transaction that only reads
	OpCompact // discards the history before a revision
	OpGrant   // creates a lease
	OpRevoke  // ends a lease and deletes its rows
	OpRenew   // restarts a lease's TTL
	OpLeases  // describes leases
	OpPoll    // returns the changes from a revision on
	OpLoad    // a step of a restore or an import, which writes rows with given revisions
)

// Ops returns all operations.
//
// Deprecated: internal to tidal.
func Ops() []Op {
	return []Op{OpGet, OpHead, OpPut, OpDelete, OpBatch, OpScan, OpTxn, OpQuery, OpCompact, OpGrant, OpRevoke, OpRenew, OpLeases, OpPoll, OpLoad}
}

// Writes reports whether the operation changes the table.
func (o Op) Writes() bool {
	return o == OpPut || o == OpDelete || o == OpBatch || o == OpTxn || o == OpCompact || o == OpGrant || o == OpRevoke || o == OpRenew ||
		o == OpLoad
}

// String returns the operation's name, as in metrics.
func (o Op) String() string {
	names := [...]string{
		OpGet: "get", OpHead: "head", OpPut: "put", OpDelete: "delete", OpBatch: "batch", OpScan: "scan",
		OpTxn: "txn", OpQuery: "query", OpCompact: "compact", OpGrant: "grant", OpRevoke: "revoke", OpRenew: "renew",
		OpLeases: "leases", OpPoll: "poll", OpLoad: "load",
	}
	if o != 0 && int(o) < len(names) {
		return names[o]
	}
	return "op" + strconv.Itoa(int(o))
}

// Role is a client's level of permission.
type Role uint8

// The roles. Each includes the permissions of the previous ones.
const (
	RoleNone Role = iota
	RoleReader
	RoleWriter
	RoleAdmin
)

// String returns the role's name as certificates carry it.
func (r Role) String() string {
	switch r {
	case RoleReader:
		return "reader"
	case RoleWriter:
		return "writer"
	case RoleAdmin:
		return "admin"
	case RoleNone:
	}
	return "none"
}

// ParseRole reads a role's name.
func ParseRole(s string) (Role, bool) {
	for _, r := range []Role{RoleReader, RoleWriter, RoleAdmin} {
		if s == r.String() {
			return r, true
		}
	}
	return RoleNone, false
}

// Principal is the sender of a request: the name and role of its certificate.
//
// Deprecated: internal to tidal.
type Principal struct {
	Name string
	Role Role
}

// MaxTags is the maximum number of entity tags in a condition.
const MaxTags = 16

// Position is a raft log index of one table. The zero position precedes all others.
type Position struct {
	Table TableID
	Index uint64
}

// Version identifies a row's last write, and is used as its ETag: the write's position, or its revision in a table
// with history. It does not repeat in a recreated table, because table ids are never reused.
type Version = Position

// String returns the position as TABLE-INDEX in hex.
func (p Position) String() string { return string(p.appendTo(make([]byte, 0, 33))) }

func (p Position) appendTo(dst []byte) []byte {
	dst = strconv.AppendUint(dst, uint64(p.Table), 16)
	return strconv.AppendUint(append(dst, '-'), p.Index, 16)
}

// ParsePosition reads the form of Position.String.
func ParsePosition(s string) (Position, bool) {
	table, index, dash := strings.Cut(s, "-")
	t, err1 := strconv.ParseUint(table, 16, 64)
	i, err2 := strconv.ParseUint(index, 16, 64)
	return Position{Table: TableID(t), Index: i}, dash && err1 == nil && err2 == nil
}

// MarshalText writes the form of String.
func (p Position) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads the form of String.
func (p *Position) UnmarshalText(b []byte) error {
	v, ok := ParsePosition(string(b))
	if !ok {
		return fmt.Errorf("position %q: want TABLE-INDEX in hex", clip.Input(string(b)))
	}
	*p = v
	return nil
}

// ETag returns the version as an HTTP entity tag: the position in quotes.
func ETag(v Version) string { return `"` + v.String() + `"` }

// ParseETag reads the form that ETag writes.
func ParseETag(s string) (Version, error) {
	inner, opened := strings.CutPrefix(strings.TrimPrefix(s, "W/"), `"`)
	inner, closed := strings.CutSuffix(inner, `"`)
	if v, ok := ParsePosition(inner); ok && opened == closed && (opened || inner == s) { // a scan has versions without quotes
		return v, nil
	}
	return Version{}, &Error{
		Code:    CodeBadRequest,
		Message: "entity tag " + clip.Input(s) + " is not one that this server gave",
		Hint:    `send back the ETag header or the version of an earlier answer`,
	}
}

// ParseETags parses the values of an If-Match header, up to MaxTags tags. A lone "*" returns no
// tags and all = true.
func ParseETags(lists []string) (tags []Version, all bool, err error) {
	if len(lists) == 1 && strings.TrimSpace(lists[0]) == "*" {
		return nil, true, nil
	}
	for _, list := range lists {
		for tag := range strings.SplitSeq(list, ",") {
			v, err := ParseETag(strings.TrimSpace(tag))
			if err != nil {
				return nil, false, err
			}
			tags = append(tags, v)
			if len(tags) > MaxTags {
				return nil, false, &Error{Code: CodeBadRequest, Message: fmt.Sprintf("a condition lists more than %d entity tags", MaxTags)}
			}
		}
	}
	return tags, false, nil
}

// Request is a row operation, passed from the entry node to the table's owner.
//
// Deprecated: internal to tidal.
type Request struct {
	ID    RequestID // of a write: generated by the entry node, or derived from the Idempotency-Key
	Keyed bool      // ID comes from the client's Idempotency-Key, and is kept 15 minutes
	Op    Op
	Table string
	Key   string
	Value []byte
	Local bool // ?consistency=local: read from the local replica

	Changes []Change // of a batch
	Range   Range    // of a scan

	// Preconditions of a write. The state machine evaluates them when it applies the write.
	IfMatch     []Version // only if the row's version is one of these; empty: no condition
	IfExists    bool      // only if there is such a row
	IfNoneMatch bool      // only if there is no such row; it makes a batch an import, which the owner evaluates

	Deadline  time.Time // time at which the client stops waiting
	Born      Position  // highest committed position of the table known to the client, or else to the entry node
	Hops      uint8     // number of forwards: at most one, or two through a relay
	Principal Principal
}

// UnknownLag is the lag of a replica that follows no owner.
const UnknownLag = math.MaxUint64

// Response is the answer to a Request that was served.
//
// Deprecated: internal to tidal.
type Response struct {
	Found   bool    // the read found a row
	Version Version // of the row read or written; for a delete, the position of the delete
	Value   []byte  // of a get
	Size    int     // length of the value, also for a head
	Lag     uint64  // of a local read: entries that this replica lacks, or UnknownLag
	Owner   string  // node that served it
	Hops    uint8   // number of forwards
	Rows    []Row   // of a scan
	More    bool    // of a scan: more rows follow in the range

	// Applied is a position of the table's log that was committed before the response. It is zero for a table without
	// history, whose versions are positions. Read it with Committed.
	Applied Position

	// Answer takes the place of Value while the answer of a history table is in the process that has read it. Most answers
	// never leave that process in this form, so they are encoded only by EncodedValue.
	Answer interface{ Encode() []byte }
}

// EncodedValue returns Value, after it has moved any Answer there.
func (p *Response) EncodedValue() []byte {
	if p.Answer != nil {
		p.Value = p.Answer.Encode()
		p.Answer = nil
	}
	return p.Value
}

// Committed returns a position of the table's log that is known to be committed.
func (p *Response) Committed() Position {
	if p.Applied != (Position{}) {
		return p.Applied
	}
	return p.Version
}
