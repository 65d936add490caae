// Package foreign configures and runs the servers of other systems, for the tests of e2e/interop. Each system has one
// builder of its configuration: Etcd, NATS, Valkey and Patroni.
package foreign
