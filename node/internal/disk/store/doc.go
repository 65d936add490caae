// Package store keeps all of a node's persistent state in one pebble database: identity, raft entries and hard states,
// rows and request ids.
//
// There is one write-ahead log (WAL), so a crash preserves a prefix of the commits: no batch survives without those
// before it. rafthost/DESIGN.md has the rules that rely on this.
package store
