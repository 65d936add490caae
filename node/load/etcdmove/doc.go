// Package etcdmove moves a keyspace between a running etcd and a history table.
//
// It calls etcd's gRPC services without etcd's client. That client logs in anew for each watch, of which an import opens
// several in a second. And if etcd is down, its first login waits until the timeout, and then names no cause.
package etcdmove
