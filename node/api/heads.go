package api

import (
	"bytes"
	"encoding/json"
	"strconv"
)

// MaxHistoryKey is the size of the longest key in a history table, in bytes. Below feature level 4 it is MaxKey.
const MaxHistoryKey = 16 << 10

// MaxHistoryValue is the size of the largest value in a history table, in bytes. A put or a batch takes MaxValue.
const MaxHistoryValue = 3 << 19

// RowHead is the metadata of a row in a history table.
type RowHead struct {
	Created  int64 // revision of the put that created the row
	Modified int64 // revision of its last put
	Writes   int64 // puts since it was created
	Lease    LeaseID
}

// Same reports whether two puts have the same value and the same head.
func (c *Change) Same(d *Change) bool {
	return bytes.Equal(c.Value, d.Value) && (c.Head == d.Head || (c.Head != nil && d.Head != nil && *c.Head == *d.Head))
}

// LeaseTerm is a lease in an export, a backup or a load.
type LeaseTerm struct {
	ID  LeaseID `json:"lease"`
	TTL int64   `json:"ttl"` // seconds, as granted
}

// LeaseLinePrefix begins every line that AppendLeaseTerm writes.
const LeaseLinePrefix = `{"lease":`

// AppendLeaseTerm appends a lease as a line.
func AppendLeaseTerm(dst []byte, l LeaseTerm) []byte {
	dst = append(AppendJSON(append(dst, LeaseLinePrefix...), l.ID.String()), `,"ttl":`...)
	return append(strconv.AppendInt(dst, l.TTL, 10), "}\n"...)
}

// ParseLeaseLine is the inverse of AppendLeaseTerm. The error is an *Error that names the line by its number.
//
// Deprecated: internal to tidal.
func ParseLeaseLine(line []byte, number int) (LeaseTerm, error) {
	var l LeaseTerm
	if json.Unmarshal(line, &l) != nil || l.ID == 0 || l.TTL < 1 {
		e := &Error{Code: CodeBadRequest, Message: `it is not a lease such as {"lease":"694d77aa9e38260f","ttl":60}`}
		return LeaseTerm{}, e.inLine(number)
	}
	return l, nil
}

// ParseRowLine reads a line of an export, a backup or a load. Unlike a change of a batch, it may have a head and a value
// of MaxHistoryValue bytes. The value may alias line. The error is an *Error that names the line by its number.
//
// Deprecated: internal to tidal.
func ParseRowLine(line []byte, number int) (Change, error) {
	p := batchParser{b: bytes.TrimRight(line, " \t\r\n"), arena: make([]byte, 0, ParseBytes(line)), stored: true}
	c, err := p.line()
	if err != nil {
		return Change{}, err.inLine(number)
	}
	return c, nil
}

// LoadEnd is the body of POST /v1/tables/{table}/load/end.
type LoadEnd struct {
	// Revision is the table's revision from then on, unless the table or one of its rows has a higher one.
	Revision int64 `json:"revision"`
}

// headField reads a field of a row's head into c. It returns 0 for any other name.
func (p *batchParser) headField(name []byte, c *Change) (f field, err *Error) {
	if c.Head == nil {
		c.Head = &RowHead{}
	}
	switch string(name) {
	case "created":
		c.Head.Created, err = p.positive(name)
		return hasCreated, err
	case "modified":
		c.Head.Modified, err = p.positive(name)
		return hasModified, err
	case "writes":
		c.Head.Writes, err = p.positive(name)
		return hasWrites, err
	case "lease":
		text, wrong := p.string("lease")
		if wrong == nil && c.Head.Lease.UnmarshalText(text) != nil {
			wrong = badLine("lease is not an id of 16 hex digits")
		}
		return hasLease, wrong
	}
	return 0, nil
}

// positive reads a whole number above 0.
func (p *batchParser) positive(name []byte) (int64, *Error) {
	p.space()
	rest := bytes.TrimLeft(p.b, "0123456789")
	n, err := strconv.ParseInt(string(p.b[:len(p.b)-len(rest)]), 10, 64)
	if err != nil || p.b[0] == '0' {
		return 0, badLine("%s is not a whole number above 0", name)
	}
	p.b = rest
	return n, nil
}

// checkHead refuses a head that is incomplete or impossible. seen has only the head's fields.
func checkHead(c *Change, seen field) *Error {
	switch {
	case seen == 0:
		return nil
	case c.Delete || seen&^hasLease != hasCreated|hasModified|hasWrites:
		return badLine("a row of a history table has a value, created, modified and writes")
	case c.Head.Created > c.Head.Modified:
		return badLine("the row is modified before it is created")
	}
	return nil
}

func appendHead(dst []byte, h *RowHead) []byte {
	dst = strconv.AppendInt(append(dst, `,"created":`...), h.Created, 10)
	dst = strconv.AppendInt(append(dst, `,"modified":`...), h.Modified, 10)
	dst = strconv.AppendInt(append(dst, `,"writes":`...), h.Writes, 10)
	if h.Lease != 0 {
		dst = AppendJSON(append(dst, `,"lease":`...), h.Lease.String())
	}
	return dst
}
