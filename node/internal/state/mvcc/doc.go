// Package mvcc stores and evaluates the data of a history table: rows at every revision, events, and leases.
//
// A Writer is the part of the table's state machine that applies commands. It is deterministic, and reads through the
// batch that it writes, so the grouping of entries into batches does not matter. A Reader answers queries and polls
// from one view of the database, outside the raft loop, and also builds the response to a transaction that a Writer
// has applied. Upkeep decides which entries the owner must propose as time passes. None of them starts a goroutine or
// reads a clock.
//
// DESIGN.md has the layout and the reasons.
package mvcc
