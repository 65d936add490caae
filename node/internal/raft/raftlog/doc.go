// Package raftlog keeps the raft entries, hard state and applied state of every
// group of a node in the store, and serves them to raft.
//
// It hides the log's storage layout from other packages. Only the raft loop that owns a group may use its Log.
package raftlog
