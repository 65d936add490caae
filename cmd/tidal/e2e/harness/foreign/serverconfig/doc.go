// Package serverconfig builds the configuration of a server of etcd, NATS, Valkey or Patroni. Each system has one builder,
// and a test adds only the settings that are special to it.
//
// The package imports no other module, because the modules e2e/etcd and e2e/compare use it too.
package serverconfig
