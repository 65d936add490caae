// Package profile writes the recipe for etcd, NATS, Valkey or Patroni, changes its settings, and converts one that an earlier
// release has written. The rules for these systems are in roll/internal/system, so a recipe only names its profile.
package profile
