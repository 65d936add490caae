package history

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// Limits of history tables. Keys have at most api.MaxKey bytes; the bounds of a span may be longer.
const (
	MaxRequest = wire.MaxStoredValue // bytes of the keys and values in a transaction
	MaxAnswer  = 256 << 20           // bytes of an encoded answer
	MaxOps     = 128                 // compares, or operations of one branch; a nested transaction has what its parent leaves
	MaxRows    = 50_000              // rows that one request changes or compares, and rows of one lease
	MaxLeases  = 1_000_000           // in one table

	// MaxAnswerRows bounds the rows of an answer. A tiny row takes ten times its encoding in memory.
	MaxAnswerRows = 2_000_000

	MinTTL = 2             // seconds; a shorter TTL is raised to it
	MaxTTL = 9_000_000_000 // seconds

	PollBytes = 1 << 20
	PollWait  = 5 * time.Second // below api.Patience, so that a poll ends before its deadline
)

// Causes of a refusal that a protocol may have its own words for. The error that wraps one is also an *api.Error.
var (
	ErrEmptyKey      = errors.New("a key is empty")
	ErrDuplicateKey  = errors.New("a key is written twice")
	ErrTooManyOps    = errors.New("too many operations")
	ErrValueProvided = errors.New("a put has a value and keeps the old one")
	ErrLeaseProvided = errors.New("a put has a lease and keeps the old one")
	ErrRequestSize   = errors.New("the request is too large")
	ErrTTL           = errors.New("the TTL is too large")
)

// refusalError is an API error with one of the causes above.
type refusalError struct {
	answer *api.Error
	cause  error
}

func (e refusalError) Error() string   { return e.answer.Error() }
func (e refusalError) Unwrap() []error { return []error{e.answer, e.cause} }

func refuse(code api.Code, cause error, detail string) error {
	return refusalError{&api.Error{Code: code, Message: cause.Error() + detail}, cause}
}

// WithCause returns a node's refusal with its cause, which does not survive the way to another process.
func WithCause(e *api.Error) error {
	for _, cause := range []error{ErrTooManyOps, ErrRequestSize} { // the others do not depend on the table
		if e.Code == api.CodeTooLarge && strings.HasPrefix(e.Message, cause.Error()) {
			return refusalError{e, cause}
		}
	}
	return e
}

// Check returns an error if the transaction is invalid whatever the table holds.
func (t *Txn) Check() error {
	if err := t.checkOps(MaxOps); err != nil {
		return err
	}
	for _, ops := range [2][]Op{t.Then, t.Else} {
		if len(ops) == 1 && ops[0].Txn == nil {
			continue
		}
		if _, err := written(ops); err != nil {
			return err
		}
	}
	if n := t.Size(); n > MaxRequest {
		return refuse(api.CodeTooLarge, ErrRequestSize, fmt.Sprintf(": its keys and values have %d bytes, and the limit is %d", n, MaxRequest))
	}
	return nil
}

func (t *Txn) checkOps(allowed int) error {
	n := max(len(t.If), len(t.Then), len(t.Else))
	if n > allowed {
		return refuse(api.CodeTooLarge, ErrTooManyOps, fmt.Sprintf(" in a transaction: the limit is %d", MaxOps))
	}
	for i := range t.If {
		if t.If[i].Span.From == "" {
			return refuse(api.CodeBadRequest, ErrEmptyKey, "")
		}
	}
	for _, ops := range [2][]Op{t.Then, t.Else} {
		for _, op := range ops {
			if err := op.check(allowed - n); err != nil {
				return err
			}
		}
	}
	return nil
}

func (op Op) check(allowed int) error {
	switch {
	case op.Txn != nil:
		return op.Txn.checkOps(allowed)
	case op.Put != nil:
		return op.Put.check()
	case op.Range != nil && op.Range.Span.From != "", op.Delete != nil && op.Delete.Span.From != "":
		return nil
	}
	return refuse(api.CodeBadRequest, ErrEmptyKey, "")
}

func (p *Put) check() error {
	switch {
	case p.Key == "":
		return refuse(api.CodeBadRequest, ErrEmptyKey, "")
	case p.KeepValue && len(p.Value) > 0:
		return refuse(api.CodeBadRequest, ErrValueProvided, "")
	case p.KeepLease && p.Lease != 0:
		return refuse(api.CodeBadRequest, ErrLeaseProvided, "")
	case p.TTL > MaxTTL:
		return (&LeaseRequest{TTL: p.TTL}).Check()
	case len(p.Key) > api.MaxKey:
		return apierr.BadRequest("a key has %d bytes: the limit is %d", len(p.Key), api.MaxKey)
	}
	return nil
}

// Size returns the bytes of the transaction's keys and values. Each operation counts a few more, which bounds their
// number in all the nested transactions together.
func (t *Txn) Size() int {
	const overhead = 4
	n := 0
	for i := range t.If {
		n += overhead + t.If[i].Span.size() + len(t.If[i].Value)
	}
	t.Any(func(op Op) bool {
		n += overhead
		switch {
		case op.Range != nil:
			n += op.Range.Span.size()
		case op.Put != nil:
			n += len(op.Put.Key) + len(op.Put.Value)
		case op.Delete != nil:
			n += op.Delete.Span.size()
		default:
			n += (&Txn{If: op.Txn.If}).Size()
		}
		return false
	})
	return n
}

func (s Span) size() int {
	if s.Single() {
		return len(s.From)
	}
	return len(s.From) + len(s.To)
}

// Check returns an error if a grant's TTL is beyond the limit.
func (q *LeaseRequest) Check() error {
	if q.TTL > MaxTTL {
		return refuse(api.CodeBadRequest, ErrTTL, fmt.Sprintf(": the limit is %d seconds", int64(MaxTTL)))
	}
	return nil
}
