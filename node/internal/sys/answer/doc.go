// Package answer shares a node's memory and processors among the answers to clients.
//
// A request may be tiny and its answer huge, so admission cannot judge it beforehand. Instead each answer has a Reservation.
// The reservation holds memory in the node's Budget from the reading of the rows until the bytes have left, and a time slice while
// much is being read or encoded. An answer that waits for memory holds no rows. Meanwhile a Client that does not read is
// disconnected.
//
// node/LOAD.md has the rules and their reasons.
package answer
