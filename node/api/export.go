package api

import "time"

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
