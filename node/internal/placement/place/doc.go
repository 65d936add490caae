// Package place computes placement: the nodes for a new table's replicas, the preferred owner of each table, and the
// configuration changes that take a raft group to its desired replicas.
//
// All functions are pure, so nodes with the same view agree without communicating. Nodes are ranked by rendezvous
// hashing: a table's preference for a node does not depend on the other nodes, so adding or removing a node moves
// little more than its own share of the tables.
package place
