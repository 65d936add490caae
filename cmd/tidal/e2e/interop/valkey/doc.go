// Package valkey tests tidal on a real Valkey Cluster: healthy and damaged clusters under a roll and in top, and reboots
// of whole machines.
package valkey
