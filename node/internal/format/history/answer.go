package history

import (
	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Header is the state of a table at the time of an answer.
type Header struct {
	Table    api.TableID
	Term     uint64 // raft term of the replica that answered
	Revision int64
}

// Answer is the answer to any request of this package.
type Answer struct {
	Header

	Result Result  // of a transaction
	Leases []Lease // of a lease request

	Floor int64 // revision of the last compaction
	// Lost reports that the history needed for the answer has been trimmed. A poll then returns no events. A
	// transaction that was repeated with an idempotency key has its revision and its branches, but no rows.
	Lost bool

	// Of a poll:
	Events []Event
	Next   Cursor // where the next poll begins: every wanted event before it has been returned
	Log    *Log   // nil unless the poll asked for it
}

// Log labels the events of an answer.
type Log struct {
	Oldest int64   // the oldest revision that a Range with Kept can read
	Labels []Label // one for each event
	// Moment answers a poll for a time. If the answer is Lost, it is the earliest one that the table knows instead.
	Moment Moment
}

// Label holds the fields of an event that only the log shows. They are zero for an event from before feature level 4.
type Label struct {
	Stamp wire.Stamp // only of a revision's first event in the answer
	TTL   int64      // seconds, of the lease of a put
}

// Moment is a revision, and a time from which the table has had it.
type Moment struct {
	Revision int64
	Time     int64 // Unix milliseconds; 0: unknown
}

// LeaseID identifies a lease in its table. 0 is no lease.
type LeaseID int64

// LeaseRequest is the request of api.OpGrant, api.OpRevoke, api.OpRenew and api.OpLeases.
type LeaseRequest struct {
	ID   LeaseID
	TTL  int64 // seconds, of a grant
	Keys bool  // api.OpLeases returns the lease's keys
	All  bool  // api.OpLeases returns every lease of the table, in the order of their deadlines
	// Locks makes api.OpLeases return rows instead: those whose key ends in a slash and the id of their lease in hex.
	Locks bool
}

// Lease is a lease that exists. The answer to a renewal or a query of a missing lease has none.
type Lease struct {
	ID        LeaseID
	TTL       int64 // seconds, as granted
	Remaining int64 // whole seconds
	Keys      []string
}

// Cursor is the position of a change: the N-th of its revision, from 0.
type Cursor struct {
	Revision int64
	N        uint32
}

// Before reports whether c precedes d.
func (c Cursor) Before(d Cursor) bool {
	return c.Revision < d.Revision || (c.Revision == d.Revision && c.N < d.N)
}

// Event is one change of a row.
type Event struct {
	Row      Row // of a delete, only Key and Modified are set
	Deleted  bool
	Previous *Row // nil if the row is new, if the poll did not ask, or if that row is compacted
}

// Poll asks for a table's committed events, in order. The answer has about PollBytes, and may end within a revision:
// Next.N is 0 only if it did not. An answer without events may still have moved Next.
//
// A poll may begin below the floor as long as those events are not trimmed: a compaction must not cancel the watches
// whose node is a moment behind.
type Poll struct {
	From     Cursor // the first change wanted; if its revision is 0, the answer is only a header and the floor
	Span     Span
	Previous bool // events have their previous rows
	Confirm  bool // the owner first confirms its leadership, so that the header is current
	Wait     bool // if nothing has happened from From on, the owner waits until it does, for at most PollWait

	// The remaining fields need feature level 4.

	Log      bool // the answer has a Log
	KeysOnly bool // the rows of its events have no values
	// Time, in Unix milliseconds, asks for the Log's moment instead of events.
	Time int64
}

// NeedsLevel4 reports whether the poll has fields that need feature level 4.
func (p Poll) NeedsLevel4() bool { return p.Log || p.KeysOnly || p.Time != 0 }
