package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// DescribeRow returns a row as the scripts print it.
func DescribeRow(r *history.Row) string {
	value := string(r.Value)
	if len(value) > maxInline {
		value = "long"
	}
	text := fmt.Sprintf("%s=%s created=%d modified=%d writes=%d", r.Key, value, r.Created, r.Modified, r.Writes)
	if r.Lease != 0 {
		text += fmt.Sprintf(" lease=%d", r.Lease)
	}
	return text
}

// DescribeStored returns a line for each key of a table, in the words of DESIGN.md.
func DescribeStored(db Viewer, table api.TableID) string {
	var out strings.Builder
	k := newKeys(table)
	for _, sub := range []byte{SubRow, SubPast, SubValue, SubEvent, SubLease, SubAttached, SubDue} {
		err := scan(db, bytes.Clone(k.start(sub)), k.end(sub), func(key, value []byte) error {
			out.WriteString(describePair(sub, key, value) + "\n")
			return nil
		})
		if err != nil {
			return err.Error()
		}
	}
	return out.String()
}

func describePair(sub byte, key, value []byte) string {
	rest := key[prefixBytes:]
	switch sub {
	case SubRow:
		return "row      " + describeHead(rest, value)
	case SubPast:
		shared, at, _ := splitPast(key)
		return fmt.Sprintf("past     %s, until %d.%d", describeHead(appendUnescaped(nil, shared), value), at.Revision, at.N)
	case SubValue:
		return fmt.Sprintf("value    #%d, %d bytes", binary.BigEndian.Uint64(rest), len(value))
	case SubEvent:
		at, e, _ := decodeEvent(key, value)
		text := fmt.Sprintf("event    %d.%d delete %s", at.Revision, at.N, e.key)
		if len(e.head) > 0 {
			text = fmt.Sprintf("event    %d.%d put %s", at.Revision, at.N, describeHead(e.key, e.head))
		}
		if e.frees != 0 {
			text += fmt.Sprintf(", frees #%d", e.frees)
		}
		return text
	case SubLease:
		l, _ := decodeLease(value)
		return fmt.Sprintf("lease    %d ttl=%d deadline=%d rows=%d", binary.BigEndian.Uint64(rest), l.ttl, l.deadline, l.rows)
	case SubAttached:
		return fmt.Sprintf("attached %d %s", binary.BigEndian.Uint64(rest), rest[8:])
	default:
		return fmt.Sprintf("due      %d ms, lease %d", binary.BigEndian.Uint64(rest), binary.BigEndian.Uint64(rest[8:]))
	}
}

func describeHead(key, stored []byte) string {
	h, _ := DecodeHead(stored)
	row := h.row(string(key))
	row.Value = h.inline
	if h.Apart() {
		row.Value = fmt.Appendf(nil, "#%d", h.number)
	}
	return DescribeRow(&row)
}
