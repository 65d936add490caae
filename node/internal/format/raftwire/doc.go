// Package raftwire holds the formats of raft's messages, log entries and snapshots. They follow the
// rules of package wire, and are apart from it so that clients do not depend on raft.
package raftwire
