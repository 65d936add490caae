// Package meta is the state machine of the metadata group: members, leases, tables and their placement,
// the counters for table and replica ids, and rolls with their lock and journal.
//
// State is the machine and belongs to one goroutine. Other goroutines read a View, an immutable snapshot.
// Apply returns the records to store, under readable keys, and Load rebuilds the state from them. Every
// command is idempotent, so there is no dedup cache.
//
// It has no clock, no disk and no network.
package meta
