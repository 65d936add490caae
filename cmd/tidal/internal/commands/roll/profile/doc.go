// Package profile writes the recipe for etcd, NATS, Valkey or Patroni, from the flags that `tidal roll init` and
// `tidal context add` share. The recipes for etcd and Patroni only name rules that are built into tidal. All that tidal
// knows of NATS and Valkey is in the templates of this folder.
package profile
