// Package etcdmove moves a keyspace between a running etcd and a history table. It speaks etcd's gRPC protocol itself,
// so that etcd's client stays out of the binary.
package etcdmove
