// Package ready decides whether a node is ready to serve, and lists the reasons if it is not.
//
// A replica is caught up once it has applied a frontier that a leader announced. Latch
// records this permanently, so that a busy table that is always a few entries behind does not make
// the node unready. A replica that has received no frontier is never caught up, even if it is empty.
package ready
