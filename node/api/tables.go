package api

import (
	"fmt"
	"slices"
	"strings"
)

// TableSettings is the body of PUT /v1/tables/{table}.
type TableSettings struct {
	Replicas int `json:"replicas,omitempty"` // 0: DefaultReplicas, or the number of nodes if that is smaller
	// History is the retention of the table, and needs feature level 3. Absent: a new table gets 1h if the
	// level allows that, and an existing one may have any history or none.
	History History `json:"history,omitempty"`
	// NoHistory makes a table without history, for bulk data. It excludes History.
	NoHistory bool `json:"no_history,omitempty"`
	// Restore creates the table closed to clients, for the restore with this id. It needs feature
	// level 5. An existing table is refused, unless it is closed for the same restore. The table has
	// history only if History says so, because a restore gives it the settings that it had.
	Restore string `json:"restore,omitempty"`
}

// TakesDefaultHistory reports whether a new table with these settings gets HistoryDefault.
func (s TableSettings) TakesDefaultHistory() bool {
	return s.History == "" && !s.NoHistory && s.Restore == ""
}

// RestoreMark records the restore that fills a table, or that has filled it. It is the body of
// PUT /v1/tables/{table}/restore, and needs feature level 5.
type RestoreMark struct {
	// ID names the restored data in up to 256 bytes, so that a repeated restore knows its own tables.
	ID string `json:"id,omitempty"`
	// Closed means that the table takes only an admin's imports and loads. Other requests get not-ready.
	Closed bool `json:"closed,omitempty"`
	// Index is the position in the table's log at which it was complete. A replica that has not got
	// there refuses local reads, because it lacks restored rows.
	Index uint64 `json:"index,omitempty"`
}

// Table is the response of GET /v1/tables/{table}.
type Table struct {
	Name     string    `json:"name"`
	ID       TableID   `json:"id"`
	Owner    string    `json:"owner"` // "" while the table has no owner
	Term     uint64    `json:"term"`
	Place    string    `json:"place"` // preferred owner
	Replicas []Replica `json:"replicas"`
	// Moving is the reason why replicas are arriving or leaving; absent while none is.
	Moving MoveReason `json:"moving,omitempty"`
	// History is the retention of a history table, or "manual"; absent for other tables.
	History History `json:"history,omitempty"`
	// ReadOnly means that the table refuses writes.
	ReadOnly bool `json:"read_only,omitempty"`
	// Limits is absent if all limits have their defaults.
	Limits TableLimits `json:"limits,omitzero"`
	// InForce is Limits under the cluster's defaults.
	InForce TableLimits `json:"limits_in_force,omitzero"`
	// PreferredZones is the table's own list.
	PreferredZones Zones `json:"preferred_zones,omitempty"`
	// ZonesInForce is PreferredZones under the cluster's list.
	ZonesInForce Zones `json:"zones_in_force,omitempty"`
	// WantedReplicas is the table's own replica count, or 0 for the default.
	WantedReplicas *int `json:"wanted_replicas,omitempty"`
	// Restore is absent unless a restore fills the table, or has filled it.
	Restore RestoreMark `json:"restore,omitzero"`

	// The remaining fields are set only in windows of GET /cluster/status.

	State    TableState `json:"state,omitempty"`
	Frontier *uint64    `json:"frontier,omitempty"`          // highest commit index reported by a replica; absent if unknown
	Writes   *float64   `json:"writes_per_second,omitempty"` // rate of log entries over the last seconds; absent if unknown
	// P99 is the 99th percentile of the owner's write latency over the last 5 to 10 seconds, in seconds;
	// absent if there was none.
	P99 *float64 `json:"write_p99_seconds,omitempty"`
	// Usage is absent while the owner has not reported it.
	Usage *TableUsage `json:"usage,omitempty"`
	// Activity is absent for an open table without history, and while the owner has not reported it.
	Activity *TableActivity `json:"activity,omitempty"`
}

// ReadOnlyChange is the body of PUT /v1/tables/{table}/read-only.
type ReadOnlyChange struct {
	ReadOnly *bool `json:"read_only"` // required
}

// TableList is the response of GET /v1/tables.
type TableList struct {
	Tables []Table `json:"tables"`
}

// Replica is one copy of a table.
type Replica struct {
	Node    string `json:"node"`
	ID      string `json:"id"`                // raft id in hex
	Voter   bool   `json:"voter"`             // counts for quorums
	Leaving bool   `json:"leaving,omitempty"` // removed once the table can spare the replica
	Lag     *int64 `json:"lag,omitempty"`     // entries behind the owner; absent if unknown
	Live    bool   `json:"live"`              // its node has a lease and, in a window, sends heartbeats
}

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

// Misplaced counts the tables that work, but whose placement is a finding.
type Misplaced struct {
	OneReplica TableCount `json:"one_replica"` // tables with one complete copy, as all have after a recovery
	FarOwner   TableCount `json:"far_owner"`   // tables whose owner is in none of their preferred zones
}

// TableCount is a number of tables, with the names of the first few.
type TableCount struct {
	Count int      `json:"count"`
	Names []string `json:"names,omitempty"`
}

// Add counts a table, and keeps up to NamedTables names.
func (c *TableCount) Add(name string) {
	c.Count++
	if len(c.Names) < NamedTables {
		c.Names = append(c.Names, name)
	}
}

func (c *TableCount) list() string {
	text := strings.Join(c.Names, ", ")
	if more := c.Count - len(c.Names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Excludes reports whether the list prefers some zones, and the given zone is not among them.
func (z Zones) Excludes(zone string) bool { return z != "" && !slices.Contains(z.List(), zone) }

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
