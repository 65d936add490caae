// Package etcdmove implements `tidal etcd import` and `tidal etcd export`, which move a keyspace between a running etcd
// and a history table. It speaks etcd's gRPC protocol itself, so that etcd's client stays out of the binary.
package etcdmove
