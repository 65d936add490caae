// Package valkey is the built-in profile for Valkey Cluster. DESIGN.md lists its hazards.
package valkey
