// Package table is the state machine of one table. It holds the rows, and a dedup cache of write
// results, so that a retried write is applied once.
//
// The machine is deterministic: the same entries give the same bytes in the database on every
// node. A result depends only on the entry and the previous state. Time is the table's clock, the
// sum of the elapsed times that leaders put into entries. No message text is stored, so releases
// with different wording still agree.
//
// A dedup record lives for GeneratedTTL if a node generated the request id, and for KeyedTTL if the
// id comes from an Idempotency-Key. A record may expire while a copy of its write is in flight.
// Each write therefore carries Born, the table's highest known position when the write was
// accepted. A write whose Born precedes the newest evicted record is refused, because it may be a
// duplicate. Records are in the database, with an index in memory. The machine never evicts to
// save memory: the owner refuses new writes while Full is true.
//
// Preconditions are evaluated here, against the row after all earlier entries. A failed
// precondition is cached like any other result.
//
// A command in the log switches a table to history. From there on, package mvcc applies its writes.
package table
