package wire

import "tidal/node/api"

const exportFormat = 1

// ExportCall asks a node for the next part of an export.
type ExportCall struct {
	Cursor uint64      // from the previous part; 0 opens an export
	Table  api.TableID // to open
	Local  bool        // open it without a quorum
	Close  bool        // release the cursor instead of reading
}

// AppendExportCall appends c.
func AppendExportCall(dst []byte, c ExportCall) []byte {
	dst = AppendUvarint(AppendUvarint(append(dst, exportFormat), c.Cursor), uint64(c.Table))
	return AppendBool(AppendBool(dst, c.Local), c.Close)
}

// DecodeExportCall is the inverse of AppendExportCall.
func DecodeExportCall(b []byte) (ExportCall, error) {
	r := NewReader(b)
	r.format("export format", exportFormat)
	c := ExportCall{Cursor: r.Uvarint("cursor"), Table: api.TableID(r.Uvarint("table")), Local: r.Bool("local"), Close: r.Bool("close")}
	return c, r.Done()
}

// ExportPart answers an ExportCall.
type ExportPart struct {
	Cursor uint64 // of the next part; 0 in the last
	Index  uint64 // of the last entry that the rows reflect
	Rows   []api.Change
}

// AppendExportPart appends p.
func AppendExportPart(dst []byte, p ExportPart) []byte {
	return AppendChanges(AppendUvarint(AppendUvarint(append(dst, exportFormat), p.Cursor), p.Index), p.Rows)
}

// DecodeExportPart is the inverse of AppendExportPart. Values alias b.
func DecodeExportPart(b []byte) (ExportPart, error) {
	r := NewReader(b)
	r.format("export format", exportFormat)
	p := ExportPart{Cursor: r.Uvarint("cursor"), Index: r.Uvarint("index"), Rows: r.changeList()}
	return p, r.Done()
}
