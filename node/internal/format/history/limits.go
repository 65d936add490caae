package history

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// Limits of history tables. Keys have at most api.MaxHistoryKey bytes; the bounds of a span may be longer.
const (
	MaxAnswer  = 256 << 20 // bytes of an encoded answer
	MaxRows    = 50_000    // rows that one request changes or compares, and rows of one lease; see Weight
	MaxDeleted = 1_000_000 // rows of one range delete in a request, besides MaxRows; needs feature level 4
	MaxLeases  = 1_000_000 // in one table

	// MaxParts bounds the compares and operations of a transaction at all depths. One within the default limits has fewer.
	MaxParts = 400_000
	// maxNested bounds the depth of a transaction, and the transactions in one branch.
	maxNested = api.DefaultTxnOps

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

// CheckKeyLevel refuses a key that a replica could not read at a feature level, unless that level is 0 and so unknown.
func CheckKeyLevel(key string, level uint64) error {
	if len(key) <= api.MaxKey || level == 0 || level >= wire.Level4 {
		return nil
	}
	return &api.Error{
		Code: api.CodeBadRequest, Message: fmt.Sprintf("a key has %d bytes: the limit is %d below feature level %d", len(key), api.MaxKey, wire.Level4),
		Hint: "upgrade every node, then run tidal cluster finalize (it cannot be undone)",
	}
}

// CheckLogLevel refuses a request for a table's log, its times or its kept history, unless the feature level has those or
// is 0 and so unknown.
func CheckLogLevel(level uint64) error {
	if level == 0 || level >= wire.Level4 {
		return nil
	}
	return &api.Error{
		Code: api.CodeConflict, Message: fmt.Sprintf("the log and the times of revisions need feature level %d, and the cluster has level %d", wire.Level4, level),
		Hint: "upgrade every node, then run tidal cluster finalize (it cannot be undone)",
	}
}

// Weight returns the number of rows that a row counts as: one for each KiB of its key.
func Weight(keyBytes int) int { return max((keyBytes+api.MaxKey-1)/api.MaxKey, 1) }

// Limits bound a transaction.
type Limits struct {
	Ops   int // compares, or operations of one branch; a nested transaction has what its parent leaves
	Bytes int // as Txn.Size counts them
}

// LimitsOf returns the limits of a table with some settings.
func LimitsOf(set api.TableLimits) Limits {
	return Limits{Ops: cmp.Or(set.TxnOps, api.DefaultTxnOps), Bytes: cmp.Or(set.RequestBytes, api.DefaultRequestBytes)}
}

// Check returns an error if the transaction is invalid whatever the table holds.
func (t *Txn) Check(l Limits) error {
	c := checker{limits: l}
	if err := c.txn(t, l.Ops, 0); err != nil {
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
	if n := t.Size(); n > l.Bytes {
		return raisable(ErrRequestSize, fmt.Sprintf(": its keys and values have %d bytes, and the limit is %d", n, l.Bytes), "--request-size")
	}
	if c.largestValue > api.MaxHistoryValue {
		return &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("a value has %d bytes: the limit is %d", c.largestValue, api.MaxHistoryValue)}
	}
	return nil
}

func raisable(cause error, detail, flag string) error {
	return refusalError{&api.Error{Code: api.CodeTooLarge, Message: cause.Error() + detail, Hint: "`tidal tables limit TABLE " + flag + "` raises it"}, cause}
}

// checker is the state of Txn.Check.
type checker struct {
	limits              Limits
	parts, largestValue int
}

func (c *checker) txn(t *Txn, allowed, depth int) error {
	n := max(len(t.If), len(t.Then), len(t.Else))
	if n > allowed {
		return raisable(ErrTooManyOps, fmt.Sprintf(" in a transaction: the limit is %d", c.limits.Ops), "--txn-ops")
	}
	c.parts += len(t.If) + len(t.Then) + len(t.Else)
	if c.parts > MaxParts || depth > maxNested {
		return errNesting()
	}
	for i := range t.If {
		if t.If[i].Span.From == "" {
			return refuse(api.CodeBadRequest, ErrEmptyKey, "")
		}
	}
	if err := c.branch(t.Then, allowed-n, depth); err != nil {
		return err
	}
	return c.branch(t.Else, allowed-n, depth)
}

func errNesting() error {
	return refuse(api.CodeTooLarge, ErrTooManyOps,
		fmt.Sprintf(" in nested transactions: the limits are %d transactions in a branch, as many levels, and %d operations in all", maxNested, MaxParts))
}

func (c *checker) branch(ops []Op, allowed, depth int) (err error) {
	nested := 0
	for i := 0; i < len(ops) && err == nil; i++ {
		switch op := ops[i]; {
		case op.Txn != nil && nested == maxNested:
			err = errNesting()
		case op.Txn != nil:
			nested++
			err = c.txn(op.Txn, allowed, depth+1)
		case op.Put != nil:
			c.largestValue = max(c.largestValue, len(op.Put.Value))
			err = op.Put.check()
		case op.Range != nil && op.Range.Span.From != "", op.Delete != nil && op.Delete.Span.From != "":
		default:
			err = refuse(api.CodeBadRequest, ErrEmptyKey, "")
		}
	}
	return err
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
	case len(p.Key) > api.MaxHistoryKey:
		return apierr.BadRequest("a key has %d bytes: the limit is %d", len(p.Key), api.MaxHistoryKey)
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

// writes holds the possible puts and deletes of a transaction's branch.
type writes struct {
	puts    map[string]bool
	deletes []Span
}

// written returns the writes of a branch, or an error if one run of it could write a key twice. The rules are etcd's,
// because clients depend on what it accepts: deletes may overlap each other, a delete without an upper bound
// conflicts with nothing, and a nested delete conflicts only with the puts of its parent and of later nested
// transactions.
func written(ops []Op) (writes, error) {
	all := writes{puts: map[string]bool{}}
	var own []string
	for _, op := range ops {
		switch {
		case op.Put != nil:
			own = append(own, op.Put.Key)
		case op.Delete != nil && op.Delete.Span.To != "":
			all.deletes = append(all.deletes, op.Delete.Span)
		}
	}
	for _, op := range ops {
		if op.Txn == nil {
			continue
		}
		nested, err := op.Txn.written()
		if err != nil {
			return all, err
		}
		if err = all.put(slices.Collect(maps.Keys(nested.puts))); err != nil {
			return all, err
		}
		all.deletes = append(all.deletes, nested.deletes...)
	}
	return all, all.put(own)
}

// written returns the writes of both branches, which exclude each other.
func (t *Txn) written() (writes, error) {
	then, err := written(t.Then)
	if err != nil {
		return then, err
	}
	other, err := written(t.Else)
	maps.Copy(then.puts, other.puts)
	then.deletes = append(then.deletes, other.deletes...)
	return then, err
}

// put adds the keys of puts. Sorting them keeps the check from growing with puts times deletes.
func (w *writes) put(keys []string) error {
	slices.Sort(keys)
	for _, span := range w.deletes {
		if i, _ := slices.BinarySearch(keys, span.From); i < len(keys) && span.Contains(keys[i]) {
			return duplicate(keys[i])
		}
	}
	for _, key := range keys {
		if w.puts[key] {
			return duplicate(key)
		}
		w.puts[key] = true
	}
	return nil
}

func duplicate(key string) error {
	const shown = 100
	return refuse(api.CodeBadRequest, ErrDuplicateKey, fmt.Sprintf(" in one transaction: %q", strings.ToValidUTF8(key[:min(len(key), shown)], "?")))
}
