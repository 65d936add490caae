package api

// Limits of GET /v1/tables/{table}/usage.
const (
	MaxUsageDepth     = 16
	MaxUsagePrefixes  = 1000
	MaxUsageSeparator = 8 // bytes
)

// KeyUsageQuery selects how the keys of a table are grouped.
type KeyUsageQuery struct {
	Depth     int    // separators in a prefix, without one at the start of a key
	Separator string // "": a slash
}

// KeyUsage is the answer of GET /v1/tables/{table}/usage. Its keys and prefixes have the escapes of a Go string, and a
// long one is shortened.
type KeyUsage struct {
	Table string `json:"table"`
	Node  string `json:"node"` // whose replica was read
	// Total has no name. Used is as in TableUsage, also without a limit.
	Total KeyFigures `json:"total"`
	Used  int64      `json:"used_bytes"`
	// Leases is the number of leases. Each adds 64 bytes to Used.
	Leases int64 `json:"leases,omitempty"`
	// Compacted holds the bytes of the history that is compacted, and not freed yet.
	Compacted int64 `json:"compacted_bytes"`
	// Prefixes has the MaxUsagePrefixes largest ones, the largest first. A key counts for its longest prefix alone.
	Prefixes []KeyFigures `json:"prefixes"`
	// Rest is the sum of the OtherPrefixes.
	Rest          KeyFigures   `json:"rest,omitzero"`
	OtherPrefixes int64        `json:"other_prefixes,omitempty"`
	Largest       []KeyFigures `json:"largest_keys"`
	Hottest       []KeyFigures `json:"hottest_keys"`
	// Sampled means that the table has no history, so that its changes are extrapolated from a few seconds.
	Sampled bool `json:"sampled,omitempty"`
}

// KeyFigures describes a key, or the keys with a prefix. Bytes are those of keys and values.
type KeyFigures struct {
	Name    string `json:"name"`
	Rows    int64  `json:"rows"`
	Bytes   int64  `json:"bytes"`
	History int64  `json:"history_bytes"` // of the earlier rows since the last compaction
	Changes int64  `json:"changes_per_minute"`
}

// Add adds the figures of other keys.
func (f *KeyFigures) Add(more *KeyFigures) {
	f.Rows += more.Rows
	f.Bytes += more.Bytes
	f.History += more.History
	f.Changes += more.Changes
}
