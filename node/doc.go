// Package node runs one node of a tidal cluster. It connects the packages below it, and
// starts and stops them in order; any other responsibility belongs in a package of its own.
//
// A node passes through these phases:
//
//	prepare  storage and groups open; peers are not contacted
//	listen   the port is bound; requests wait instead of being refused
//	start    the node connects to peers, forms or rejoins the cluster, and proves its address
//	serving  the lease is granted; the node serves requests and may own tables
//	drain    the lease is marked as draining and tables are handed over; requests are still served
//	stop     the lease is withdrawn, requests in flight end, storage closes
//
// node.go has the startup, build.go the wiring, and stop.go the shutdown. Row requests enter
// through package kv.
//
// The package is meant for the tidal command. Its exported names will keep working, but none will
// be added for other programs.
package node
