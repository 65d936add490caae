package history

// Span is the keys from From up to, but not including, To. An empty To sets no upper bound. Keys are any bytes.
type Span struct{ From, To string }

// Key returns the span of one key.
func Key(key string) Span { return Span{From: key, To: key + "\x00"} }

// Prefix returns the span of the keys that begin with a prefix.
func Prefix(prefix string) Span {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return Span{From: prefix, To: prefix[:i] + string([]byte{prefix[i] + 1})}
		}
	}
	return Span{From: prefix}
}

// Contains reports whether the key is in the span.
func (s Span) Contains(key string) bool { return key >= s.From && (s.To == "" || key < s.To) }

// Single reports whether the span has exactly the key From.
func (s Span) Single() bool {
	return len(s.To) == len(s.From)+1 && s.To[len(s.From)] == 0 && s.To[:len(s.From)] == s.From
}

// Row is a row at one revision.
type Row struct {
	Key      string
	Value    []byte
	Created  int64 // revision of the put that created the row
	Modified int64 // revision of its last put
	Writes   int64 // puts since it was created
	Lease    LeaseID
}

// Field is a property of a row, to compare or to sort by.
type Field uint8

// The fields. Their numbers are in the log: append only.
const (
	FieldKey Field = iota // only to sort by
	FieldWrites
	FieldCreated
	FieldModified
	FieldValue
	FieldLease // only to compare
)

// Relation is the operator of a Compare.
type Relation uint8

// The relations. Their numbers are in the log: append only.
const (
	Equal Relation = iota
	Greater
	Less
	NotEqual
)

// Compare is a condition on every row of a span. If the span has no row, a compare of FieldValue is false, and other
// fields count as 0.
type Compare struct {
	Span     Span
	Field    Field
	Relation Relation
	Number   int64  // the operand, except of FieldValue
	Value    []byte // the operand of FieldValue
}

// Bounds is an interval of revisions that includes its ends. 0 leaves an end open.
type Bounds struct{ Min, Max int64 }

// Contains reports whether the revision is within the bounds.
func (b Bounds) Contains(revision int64) bool {
	return (b.Min == 0 || revision >= b.Min) && (b.Max == 0 || revision <= b.Max)
}

// Range reads the rows of a span.
type Range struct {
	Span       Span
	Revision   int64 // 0 or less: the current state
	Limit      int64 // 0 or less: all rows
	SortBy     Field
	Descending bool
	// LimitFirst sorts only the first Limit+1 rows in key order, unless there are bounds. etcd does so for a sort target
	// without a sort order.
	LimitFirst bool
	// Page makes a range in key order end at its limit or at api.PageBytes, without counting the rest of the span.
	Page bool
	// Kept lets the revision be a compacted one that the table keeps. It needs feature level 4.
	Kept      bool
	KeysOnly  bool // the rows have no values
	CountOnly bool // the result has no rows
	Created   Bounds
	Modified  Bounds
}

// Put writes a row.
type Put struct {
	Key       string
	Value     []byte
	Lease     LeaseID
	KeepValue bool // the row must exist, and keeps its value
	KeepLease bool // the row must exist, and keeps its lease
	Previous  bool // the result has the replaced row
	// TTL, in seconds, gives the row a new lease of its own instead of Lease. That lease ends when it has no row left, so
	// that a row that is put again and again does not leave leases behind.
	TTL int64
}

// Delete deletes the rows of a span.
type Delete struct {
	Span     Span
	Previous bool // the result has the deleted rows
}

// Op is one operation of a transaction.
//
// Invariant: exactly one field is set.
type Op struct {
	Range  *Range
	Put    *Put
	Delete *Delete
	Txn    *Txn
}

// Txn runs Then if all of If hold, and otherwise Else. All compares, also nested ones, see the state before the
// transaction, and an operation sees the earlier ones. It takes one revision if it changes a row.
type Txn struct {
	If         []Compare
	Then, Else []Op
}

// Any reports whether an operation of any branch, at any depth, satisfies f.
func (t *Txn) Any(f func(Op) bool) bool {
	for _, ops := range [2][]Op{t.Then, t.Else} {
		for _, op := range ops {
			if f(op) || (op.Txn != nil && op.Txn.Any(f)) {
				return true
			}
		}
	}
	return false
}

// FirstKey returns the first key that the transaction names, or "".
func (t *Txn) FirstKey() (key string) {
	if len(t.If) > 0 {
		return t.If[0].Span.From
	}
	t.Any(func(op Op) bool {
		switch {
		case op.Range != nil:
			key = op.Range.Span.From
		case op.Put != nil:
			key = op.Put.Key
		case op.Delete != nil:
			key = op.Delete.Span.From
		}
		return key != ""
	})
	return key
}

// Writes reports whether any branch has a put or a delete.
func (t *Txn) Writes() bool {
	return t.Any(func(op Op) bool { return op.Put != nil || op.Delete != nil })
}

// DeletesRange reports whether any branch has a delete of more than one key.
func (t *Txn) DeletesRange() bool {
	return t.Any(func(op Op) bool { return op.Delete != nil && !op.Delete.Span.Single() })
}

// Result is the result of a transaction, or of one of its operations.
type Result struct {
	Revision int64 // of the table after this operation

	Rows  []Row // those that a range read, or the previous rows that a put or a delete asked for
	Count int64 // rows in a range's span, whatever its limit and bounds; rows that a delete deleted
	More  bool  // the limit of a range left rows out

	Succeeded bool     // a transaction ran Then
	Results   []Result // one for each operation of the branch that a transaction ran
}
