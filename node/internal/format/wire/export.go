package wire

import (
	"fmt"

	"tidal/node/api"
)

// The formats of an export's calls and parts. A part has the format of its call.
const (
	exportFormat         = 1
	extendedExportFormat = 2 // needs Level3
)

// ExportCall asks a node for the next part of an export.
type ExportCall struct {
	Cursor uint64      // from the previous part; 0 opens an export
	Table  api.TableID // to open
	Local  bool        // open it without a quorum
	Close  bool        // release the cursor instead of reading

	Extended  bool // the fields below are sent
	Revisions bool // open a history table with its heads and leases, also if it is closed
	Principal api.Principal
}

// AppendExportCall appends c.
func AppendExportCall(dst []byte, c ExportCall) []byte {
	dst = AppendUvarint(AppendUvarint(appendExportFormat(dst, c.Extended), c.Cursor), uint64(c.Table))
	dst = AppendBool(AppendBool(dst, c.Local), c.Close)
	if !c.Extended {
		return dst
	}
	return append(AppendString(AppendBool(dst, c.Revisions), c.Principal.Name), byte(c.Principal.Role))
}

// DecodeExportCall is the inverse of AppendExportCall.
func DecodeExportCall(b []byte) (ExportCall, error) {
	r := NewReader(b)
	c := ExportCall{
		Extended: readExportFormat(r),
		Cursor:   r.Uvarint("cursor"), Table: api.TableID(r.Uvarint("table")), Local: r.Bool("local"), Close: r.Bool("close"),
	}
	if c.Extended {
		c.Revisions = r.Bool("revisions")
		c.Principal = api.Principal{Name: r.String("client", maxText), Role: api.Role(r.Byte("role"))}
	}
	return c, r.Done()
}

// ExportPart answers an ExportCall.
type ExportPart struct {
	Cursor uint64 // of the next part; 0 in the last
	Index  uint64 // of the last entry that the rows reflect
	Rows   []api.Change

	Extended bool // the fields below are sent, and the rows may have heads and larger values
	Revision int64
	Closed   bool
	Terms    []api.LeaseTerm // parts with leases come first, and have no rows
}

// AppendExportPart appends p.
func AppendExportPart(dst []byte, p ExportPart) []byte {
	dst = AppendUvarint(AppendUvarint(appendExportFormat(dst, p.Extended), p.Cursor), p.Index)
	if !p.Extended {
		return AppendChanges(dst, p.Rows)
	}
	dst = AppendUvarint(AppendBool(AppendUvarint(dst, uint64(p.Revision)), p.Closed), uint64(len(p.Terms)))
	for _, l := range p.Terms {
		dst = AppendUvarint(AppendUvarint(dst, uint64(l.ID)), uint64(l.TTL))
	}
	dst = AppendUvarint(dst, uint64(len(p.Rows)))
	for _, row := range p.Rows {
		dst = AppendBool(AppendBytes(AppendString(dst, row.Key), row.Value), row.Head != nil)
		if h := row.Head; h != nil {
			for _, n := range [...]uint64{uint64(h.Created), uint64(h.Modified), uint64(h.Writes), uint64(h.Lease)} {
				dst = AppendUvarint(dst, n)
			}
		}
	}
	return dst
}

// DecodeExportPart is the inverse of AppendExportPart. Values alias b.
func DecodeExportPart(b []byte) (ExportPart, error) {
	r := NewReader(b)
	p := ExportPart{Extended: readExportFormat(r), Cursor: r.Uvarint("cursor"), Index: r.Uvarint("index")}
	if !p.Extended {
		p.Rows = r.changeList()
		return p, r.Done()
	}
	p.Revision = int64(r.Uvarint("revision"))
	p.Closed = r.Bool("closed")
	for range r.Count("leases", 2) {
		p.Terms = append(p.Terms, api.LeaseTerm{ID: api.LeaseID(r.Uvarint("lease")), TTL: int64(r.Uvarint("ttl"))})
	}
	for range r.changes() {
		row := api.Change{Key: r.String("key", api.MaxHistoryKey), Value: r.Bytes("value", api.MaxHistoryValue)}
		if r.Bool("head") {
			row.Head = &api.RowHead{
				Created: int64(r.Uvarint("created")), Modified: int64(r.Uvarint("modified")), Writes: int64(r.Uvarint("writes")), Lease: api.LeaseID(r.Uvarint("lease")),
			}
		}
		p.Rows = append(p.Rows, row)
	}
	return p, r.Done()
}

func appendExportFormat(dst []byte, extended bool) []byte {
	if extended {
		return append(dst, extendedExportFormat)
	}
	return append(dst, exportFormat)
}

func readExportFormat(r *Reader) (extended bool) {
	v := r.Byte("export format")
	if v != exportFormat && v != extendedExportFormat {
		r.Fail("export format", fmt.Sprintf("%d, this release reads up to %d", v, extendedExportFormat))
	}
	return v == extendedExportFormat
}
