// Package etcdctl runs etcd's command line against three nodes of tidal.
package etcdctl
