package mvcc

import (
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// Refusal is the reason why a command had no effect. Dedup records store it, not its text. The numbers are on disk: append only.
type Refusal byte

// The refusals.
const (
	NoHistory Refusal = iota + 1
	Closed
	NotClosed
	NotEmpty
	Compacted
	FutureRevision
	RowNotFound
	LeaseNotFound
	LeaseExists
	TooManyRows
	TooManyBytes
	LeaseFull
	TooManyLeases
	AnswerTooLarge
	TooManyDeleted // needs feature level 4
	lastRefusal    = TooManyDeleted
)

// refusalError carries a Refusal out of an evaluation. Any other error of a Writer is fatal.
type refusalError Refusal

func (e refusalError) Error() string { return Refusal(e).Err().Error() }

// Err returns the client's error for a refusal whose text names no revision.
func (r Refusal) Err() *api.Error { return (&Outcome{Refusal: r}).Err() }

// Outcome is the result of a command. With the request and the history, it determines the response.
type Outcome struct {
	Refusal  Refusal // 0: none
	Revision int64   // of the table after the command
	Floor    int64
	Changes  uint32 // rows that a transaction changed, all in Revision
	// Branches has a byte for each transaction that ran, the outer one first: 1 for Then, 0 for Else.
	Branches []byte
	// TTLs has the TTL of each lease of a renewal, or 0 if it does not exist. It is not stored.
	TTLs []int64
}

// AppendOutcome appends o.
func AppendOutcome(dst []byte, o *Outcome) []byte {
	dst = wire.AppendUvarint(wire.AppendUvarint(append(dst, byte(o.Refusal)), uint64(o.Revision)), uint64(o.Floor))
	return wire.AppendBytes(wire.AppendUvarint(dst, uint64(o.Changes)), o.Branches)
}

// ReadOutcome reads the output of AppendOutcome. Branches aliases the input.
func ReadOutcome(r *wire.Reader) *Outcome {
	o := &Outcome{
		Refusal: Refusal(r.Byte("refusal")), Revision: int64(r.Uvarint("revision")), Floor: int64(r.Uvarint("floor")),
		Changes: uint32(r.Uvarint("changes")), Branches: r.Bytes("branches", api.MaxBatch),
	}
	if o.Refusal > lastRefusal {
		r.Fail("refusal", "unknown to this release")
	}
	return o
}

// Err returns the refusal as the client sees it. The outcome must have one.
func (o *Outcome) Err() *api.Error {
	refuse := func(code api.Code, format string, args ...any) *api.Error {
		return &api.Error{Code: code, Message: fmt.Sprintf(format, args...)}
	}
	switch o.Refusal {
	case NoHistory:
		return refuse(api.CodeNoHistory, "the table has no history")
	case Closed:
		return refuse(api.CodeNotReady, "the table is closed to clients until its restore or import has finished")
	case NotClosed:
		return refuse(api.CodePreconditionFailed, "the table is open to clients, so it cannot be loaded")
	case NotEmpty:
		return refuse(api.CodePreconditionFailed, "the table has rows or leases, so it cannot be loaded")
	case Compacted:
		return refuse(api.CodeCompacted, "the revision is compacted: the table's history begins at revision %d", o.Floor)
	case FutureRevision:
		return refuse(api.CodeFutureRevision, "the revision is in the future: the table is at revision %d", o.Revision)
	case RowNotFound:
		return refuse(api.CodeRowNotFound, "a put keeps the value or the lease of a row that does not exist")
	case LeaseNotFound:
		return refuse(api.CodeLeaseNotFound, "the lease does not exist: it has expired, was revoked, or was never granted")
	case LeaseExists:
		return refuse(api.CodeLeaseExists, "a lease with this id exists")
	case TooManyRows:
		return refuse(api.CodeTooLarge, "the request changes or compares more than %d rows: split it into smaller ranges", history.MaxRows)
	case TooManyDeleted:
		return refuse(api.CodeTooLarge, "the range has more than %d rows, %d rows of leases, or %d MiB for the history: split it into smaller ranges",
			history.MaxDeleted, MaxBulkLeased, MaxBulkBytes>>20)
	case TooManyBytes:
		return refuse(api.CodeTooLarge, "the request must read more than %d MiB of stored values to compare or replace them: split it", MaxApplyBytes>>20)
	case LeaseFull:
		return refuse(api.CodeTooLarge, "a lease may have at most %d rows", history.MaxRows)
	case TooManyLeases:
		return refuse(api.CodeTooLarge, "the table has %d leases, which is the limit", history.MaxLeases)
	case AnswerTooLarge:
		limits := fmt.Sprintf("%d MiB or %d rows", history.MaxAnswer>>20, history.MaxAnswerRows)
		if o.Changes > 0 {
			return refuse(api.CodeTooLarge, "the transaction was applied as revision %d, but its answer has more than %s", o.Revision, limits)
		}
		return refuse(api.CodeTooLarge, "the answer has more than %s: read the range in pages, with a limit", limits)
	}
	return refuse(api.CodeInternal, "refusal %d is unknown", o.Refusal)
}
