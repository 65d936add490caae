// Package identity stores the identity of a node's disk: its id, its count of starts, its cluster and
// its fence. It also records the progress of other disks, to detect one that went back in time.
package identity
