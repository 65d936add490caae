package table

import (
	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/state/mvcc"
)

// pageChunk is the allocation unit for the values of a page.
const pageChunk = 64 << 10

// Page returns the first rows of a range from a consistent view. It stops at the range's limit, or
// once keys and values reach api.PageBytes. more reports that further rows follow. The caller owns
// the values.
func Page(db mvcc.Viewer, table api.TableID, in api.Range) (rows []api.Row, more bool, err error) {
	p := page{table: table}
	err = mvcc.Rows(db, table, history.Span{From: in.From, To: in.To}, func(row history.Row) error {
		if len(p.rows) >= in.Limit || p.size >= api.PageBytes {
			more = true
			return store.ErrStop
		}
		p.add(&row)
		return nil
	})
	return p.rows, more, err
}

// page collects the rows of a scan.
type page struct {
	table api.TableID
	rows  []api.Row
	size  int // bytes of keys and values
	chunk []byte
}

func (p *page) add(row *history.Row) {
	if len(row.Value) > cap(p.chunk)-len(p.chunk) {
		p.chunk = make([]byte, 0, max(pageChunk, len(row.Value)))
	}
	at := len(p.chunk)
	p.chunk = append(p.chunk, row.Value...)
	p.rows = append(p.rows, api.Row{
		Key: row.Key, Value: p.chunk[at:len(p.chunk):len(p.chunk)],
		Version: api.Version{Table: p.table, Index: uint64(row.Modified)},
	})
	p.size += len(row.Key) + len(row.Value)
}
