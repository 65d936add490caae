// Package profile prints the operator's file for rolling etcd, NATS, Valkey or Patroni. All that
// tidal knows of these systems is in the templates of this folder.
package profile
