package api

import "time"

// Change is one put or delete of a batch.
type Change struct {
	Key    string
	Value  []byte // of a put
	Delete bool
	// Head is set in exports, backups and loads of a history table. A batch takes none.
	Head *RowHead
	// IfVersion, unless it is zero, fails the whole batch if the row does not have this version before the batch. It
	// needs feature level 3.
	IfVersion Version
	// Scanned is the field "version" of a put, as a scan returns it. It counts as IfVersion if it is a version of the
	// table that the batch writes. That of another table belongs to a copied row, and means nothing here.
	Scanned Version
}

// Size returns the bytes of keys and values that the request holds.
func (q *Request) Size() int {
	n := len(q.Key) + len(q.Value) + len(q.Range.From) + len(q.Range.To)
	for i := range q.Changes {
		n += len(q.Changes[i].Key) + len(q.Changes[i].Value)
	}
	return n
}

// BatchAnswer is the response to an applied batch.
type BatchAnswer struct {
	Changes int     `json:"changes"`
	Version Version `json:"version"` // new version of every row that the batch put
}

// Range is the key range of a scan: From (inclusive) to To (exclusive), in byte order.
type Range struct {
	From  string
	To    string // "": to the end
	Limit int    // maximum number of rows, up to MaxRows
}

// Row is a row in the result of a scan.
type Row struct {
	Key     string  `json:"key"`
	Version Version `json:"version"`
	Value   []byte  `json:"value_base64"`
	// KeyBase64 is the key if that is not UTF-8, as only a history table allows. In JSON, Key is empty then. The Go client
	// fills it in.
	KeyBase64 []byte `json:"key_base64,omitempty"`
	// Lease is the lease whose end deletes the row. Only a scan with at tells it.
	Lease LeaseID `json:"lease,omitzero"`
}

// Page is a part of a scan.
type Page struct {
	Rows []Row  `json:"rows"`
	Next string `json:"next,omitempty"` // last key of the page; "" if no more rows follow
	// NextBase64 is that key if it is not UTF-8. In JSON, Next is inexact then. The Go client corrects it.
	NextBase64 []byte `json:"next_base64,omitempty"`

	Keys    []HistoryRow `json:"keys,omitzero"`    // with keys_only: the keys and their versions, instead of the rows
	Version Version      `json:"version,omitzero"` // of the table that the page shows; only with at or count
	Count   *int64       `json:"count,omitempty"`  // with count: the rows in the range, none of which are listed
}

// Rates of an export, in bytes of its body a second.
const (
	DefaultExportRate = 8 << 20
	MinExportRate     = 64 << 10
)

// MaxRowLine is the maximum length of a line from AppendChange. JSON escapes one byte as up to six.
const MaxRowLine = 6*(MaxKey+MaxValue) + 256

// RowLinePrefix begins every line that AppendChange writes.
const RowLinePrefix = `{"key":`

// Export is the first line of the answer to GET /v1/tables/{table}/export. The leases follow as AppendLeaseTerm
// writes them, the rows in key order as AppendChange does, and then an ExportEnd.
type Export struct {
	Table     string    `json:"table"`
	ClusterID ClusterID `json:"cluster_id"`
	Replicas  int       `json:"replicas"` // the table's setting; 0: the default
	Position  Position  `json:"position"` // of the last entry that the rows reflect
	Node      string    `json:"node"`     // node whose replica is exported
	Time      time.Time `json:"time"`
	History   History   `json:"history,omitempty"` // the table's setting
	ReadOnly  bool      `json:"read_only,omitempty"`

	// The remaining fields are set only for a history table, with ?revisions=true. Its rows then have heads.

	Revision int64 `json:"revision,omitempty"`
	Leases   int   `json:"leases,omitempty"` // their number
	Closed   bool  `json:"closed,omitempty"` // a restore or an import has not finished
}

// ExportEnd is the last line of a complete export.
type ExportEnd struct {
	Rows int64 `json:"rows"`
}
