// Package space tracks the free space of a node's disk, and decides what may still use it: rows, snapshots and
// the ballast.
//
// Below the reserve the disk is full. The upper half of the reserve serves the ways out of that: rows that precede a
// delete in a log, and a snapshot that replaces a larger copy. The rest is left to votes, the metadata and compactions.
package space
