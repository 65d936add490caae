// Package profile writes the recipe for etcd, NATS, Valkey or Patroni, from the flags that `tidal roll init` and
// `tidal context add` share. The rules for these systems are in roll/internal/system, so a recipe only names its profile.
package profile
