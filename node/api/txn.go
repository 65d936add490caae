package api

import (
	"encoding/base64"
	"strconv"
	"time"
	"unicode/utf8"
)

// Txn is a transaction on a history table. It runs Then if all of If hold, and otherwise Else, atomically. An
// operation sees the earlier ones, and a key may be written only once.
type Txn struct {
	If   []Condition `json:"if,omitempty"`
	Then []Operation `json:"then,omitempty"`
	Else []Operation `json:"else,omitempty"`
}

// Condition is a test of one row before a transaction. It has a key, and exactly one of the other fields.
type Condition struct {
	Key     string  `json:"key"`
	Exists  *bool   `json:"exists,omitempty"` // whether there is such a row
	Version Version `json:"version,omitzero"` // the row exists, and has this version
	Created Version `json:"created,omitzero"` // the row exists, and the write of this version created it
	Value   []byte  `json:"value,omitzero"`   // the row exists, and has this value
}

// Operation is a step of a transaction: a get, a delete, or else a put. A get or a delete has a key or a prefix.
type Operation struct {
	Key    string `json:"key,omitempty"`
	Prefix string `json:"prefix,omitempty"`

	Value []byte        `json:"value,omitzero"` // of a put
	Lease LeaseID       `json:"lease,omitzero"` // of a put: the row is deleted when this lease ends
	TTL   time.Duration `json:"ttl,omitzero"`   // of a put: the row is deleted after this time, as in 30s

	Delete bool `json:"delete,omitempty"`

	Get      bool `json:"get,omitempty"`
	Limit    int  `json:"limit,omitempty"`     // of a get: the most rows, up to 10,000; the default is 1,000
	KeysOnly bool `json:"keys_only,omitempty"` // of a get: the rows have no values
}

// TxnResult is the answer to a transaction.
type TxnResult struct {
	Succeeded bool              `json:"succeeded"` // all conditions held
	Version   Version           `json:"version"`   // of the table afterwards, and of each row that was put
	Results   []OperationResult `json:"results"`   // one for each operation that ran
	// Incomplete marks a repeated request whose revision is compacted. Its results lack rows and counts.
	Incomplete bool `json:"incomplete,omitempty"`
}

// OperationResult is the result of an operation. That of a put is empty.
type OperationResult struct {
	Rows    []HistoryRow `json:"rows,omitzero"`     // of a get, in key order
	More    bool         `json:"more,omitempty"`    // of a get: its limit, or that of 1 MiB, left rows out
	Deleted int64        `json:"deleted,omitempty"` // rows that a delete removed
}

// Deletion is the answer to a delete by prefix.
type Deletion struct {
	Deleted int64   `json:"deleted"` // rows
	Version Version `json:"version"` // of the table afterwards
}

// MarshalJSON writes the transaction into one buffer. A general encoder would take a buffer for each condition and
// operation, and check each of them.
func (t Txn) MarshalJSON() ([]byte, error) {
	var o jsonObject
	addList(&o, "if", t.If, AppendCondition)
	addList(&o, "then", t.Then, AppendOperation)
	addList(&o, "else", t.Else, AppendOperation)
	return o.close(), nil
}

// MarshalJSON writes a key or value that is not UTF-8 in base64.
func (c Condition) MarshalJSON() ([]byte, error) { return AppendCondition(nil, &c), nil }

// MarshalJSON writes a key or value that is not UTF-8 in base64.
func (op Operation) MarshalJSON() ([]byte, error) { return AppendOperation(nil, &op), nil }

// AppendCondition appends the JSON of a condition.
//
// Deprecated: internal to tidal.
func AppendCondition(dst []byte, c *Condition) []byte {
	o := jsonObject{b: dst}
	o.bytes(fieldKey, []byte(c.Key))
	if c.Exists != nil {
		o.raw("exists", strconv.FormatBool(*c.Exists))
	}
	o.version(fieldVersion, c.Version)
	o.version("created", c.Created)
	o.bytes(fieldValue, c.Value)
	return o.close()
}

// AppendOperation appends the JSON of an operation.
//
// Deprecated: internal to tidal.
func AppendOperation(dst []byte, op *Operation) []byte {
	o := jsonObject{b: dst}
	if op.Key != "" {
		o.bytes(fieldKey, []byte(op.Key))
	}
	o.text("prefix", op.Prefix)
	switch {
	case op.Value == nil && !op.Get && !op.Delete:
		o.bytes(fieldValue, []byte{})
	case len(op.Value) > MaxValue: // as text, its escapes could exceed MaxBatch
		o.text(fieldBase64, base64.StdEncoding.EncodeToString(op.Value))
	default:
		o.bytes(fieldValue, op.Value)
	}
	o.lease(op.Lease)
	if op.TTL != 0 {
		o.text("ttl", op.TTL.String())
	}
	o.flag(fieldDelete, op.Delete)
	o.flag("get", op.Get)
	if op.Limit != 0 {
		o.raw("limit", strconv.Itoa(op.Limit))
	}
	o.flag("keys_only", op.KeysOnly)
	return o.close()
}

// jsonObject appends a JSON object to b. Its methods leave a zero value out.
type jsonObject struct {
	b        []byte
	isOpened bool
}

// name begins a field, whose name needs no escapes.
func (o *jsonObject) name(name string) {
	separator := byte(',')
	if !o.isOpened {
		separator = '{'
	}
	o.isOpened = true
	o.b = append(o.b, separator, '"')
	o.b = append(o.b, name...)
	o.b = append(o.b, '"', ':')
}

func addList[Item any](o *jsonObject, name string, items []Item, appendItem func([]byte, *Item) []byte) {
	if len(items) == 0 {
		return
	}
	o.name(name)
	separator := byte('[')
	for i := range items {
		o.b = appendItem(append(o.b, separator), &items[i])
		separator = ','
	}
	o.b = append(o.b, ']')
}

func (o *jsonObject) raw(name, json string) {
	o.name(name)
	o.b = append(o.b, json...)
}

func (o *jsonObject) text(name, s string) {
	if s != "" {
		o.name(name)
		o.b = AppendJSON(o.b, s)
	}
}

// bytes writes UTF-8 as a string, and anything else as the field NAME_base64.
func (o *jsonObject) bytes(name string, b []byte) {
	switch {
	case b == nil:
	case utf8.Valid(b):
		o.name(name)
		o.b = appendQuoted(o.b, b)
	default:
		o.name(name + "_base64")
		o.b = append(base64.StdEncoding.AppendEncode(append(o.b, '"'), b), '"')
	}
}

func (o *jsonObject) flag(name string, set bool) {
	if set {
		o.raw(name, "true")
	}
}

func (o *jsonObject) version(name string, v Version) {
	if v != (Version{}) {
		o.name(name)
		o.b = append(v.appendTo(append(o.b, '"')), '"')
	}
}

func (o *jsonObject) lease(id LeaseID) {
	if id != 0 {
		o.text("lease", id.String())
	}
}

func (o *jsonObject) close() []byte {
	if !o.isOpened {
		return append(o.b, "{}"...)
	}
	return append(o.b, '}')
}
