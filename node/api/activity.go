package api

// TableActivity describes the revisions, watches, leases and locks of a history table.
type TableActivity struct {
	Revision  int64 `json:"revision"`
	Compacted int64 `json:"compacted"`        // the oldest revision that can be read
	Closed    bool  `json:"closed,omitempty"` // a restore or an import has not finished
	Watches   int64 `json:"watches"`          // on all nodes that report
	// WatchLag is the number of revisions that the slowest watch is behind its node. Events in the buffers of its
	// connection count as delivered.
	WatchLag int64 `json:"watch_lag"`
	Leases   int64 `json:"leases"`
	// Locks counts the held locks and elections, and Waiters their other contenders. Both trail the writes, as TableUsage does.
	Locks   int64 `json:"locks"`
	Waiters int64 `json:"lock_waiters"`
}
