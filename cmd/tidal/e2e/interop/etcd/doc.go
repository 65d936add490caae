// Package etcd tests tidal on a real etcd: healthy and damaged clusters under a roll and in top, and an import.
package etcd
