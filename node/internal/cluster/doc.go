// Package cluster manages this node's membership: the metadata group, leases, the placement of
// tables, and drains.
//
// A Cluster is driven by its own loops (Run), by the host's events, and by messages from peers. It
// calls peers through the Net interface.
package cluster
