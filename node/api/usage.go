package api

// TableUsage is the size and read rate of a table. The owner counts rows in small steps, and
// only while windows of GET /cluster/status are requested, so the figures trail the writes.
type TableUsage struct {
	Rows  uint64 `json:"rows"`
	Bytes uint64 `json:"bytes"` // keys and stored rows of one replica, before compression
	// DiskBytes estimates the size of the owner's replica on disk, with its history and without its log.
	DiskBytes *uint64 `json:"disk_bytes,omitempty"`
	// Used is the size that counts against the table's size limit: the keys and values of its rows and of their history since the
	// last compaction, and 64 bytes for each of these and for each lease. It is absent without such a limit.
	Used *uint64 `json:"used_bytes,omitempty"`
	// Full means that the table is at its size limit, and refuses puts.
	Full bool `json:"full,omitempty"`
	// Partial is set until the first count is complete: Rows and Bytes are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// Reads is the rate of gets and scans on all replicas; absent until there are two samples.
	Reads *float64 `json:"reads_per_second,omitempty"`
}

// ProcessUsage is the resource usage of a node's process.
type ProcessUsage struct {
	CPUSeconds  float64 `json:"cpu_seconds"`  // user and system time since the process started
	MemoryBytes uint64  `json:"memory_bytes"` // resident
	Connections int     `json:"connections"`  // of clients and operators
}
