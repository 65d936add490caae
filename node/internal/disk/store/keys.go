package store

import "encoding/binary"

// Keyspaces. The numbers are on disk: append only.
const (
	spaceNode  byte = 0x01 // one value each: format, identity, pass number
	spaceTomb  byte = 0x02 // tombstones of removed replicas, outside all group ranges
	spaceGroup byte = 0x10 // the data of replicas, one contiguous range per group
)

// Values of the node itself.
const (
	NodeFormat    byte = 0x01 // version of this layout
	NodeIdentity  byte = 0x02 // cluster, node, disk, start counter
	NodePass      byte = 0x03 // number of the last synced batch
	NodeFormation byte = 0x04 // the member list that this node agreed to when the cluster formed
	NodeManifest  byte = 0x08 // synced length of pebble's manifest: an extent
	NodeAdmission byte = 0x10 // raft id of this node's replica of the meta group, if it was admitted later
	NodeFence     byte = 0x11 // the reason why this disk is fenced off from its cluster
	NodeSeen      byte = 0x12 // last seen progress of other nodes' disks, keyed by node id
	NodeAddress   byte = 0x14 // URLs of other nodes that the metadata lacks, keyed by node id
	NodeUnsound   byte = 0x13 // raft ids of quarantined replicas, keyed by group
)

// Keyspaces inside a group's range.
const (
	SubHard    byte = 0x01 // raft hard state: term, vote, commit
	SubStart   byte = 0x02 // index and term of the entry before the log's first
	SubApplied byte = 0x03 // applied index and term, configuration
	SubReplica byte = 0x04 // raft id of the replica
	SubPartial byte = 0x05 // present until a new replica has caught up for the first time
	SubEntry   byte = 0x10 // log entries by index
	SubState   byte = 0x20 // first keyspace of the state machine, 0x20 to 0x2f
	SubBeyond  byte = 0x30 // exclusive end of the state machine's keyspaces
)

// Keyspaces of a table's state machine that hold the bulk of its data, besides its rows in SubState.
const (
	SubPast  = SubState + 3 // rows that were replaced or deleted
	SubValue = SubState + 4 // large values
)

// appendExtent appends a length and a name.
func appendExtent(b []byte, e extent) []byte {
	return append(binary.AppendUvarint(b, uint64(e.bytes)), e.name...)
}

func readExtent(b []byte) (e extent, ok bool) {
	n, w := binary.Uvarint(b)
	if w <= 0 || w == len(b) {
		return extent{}, false
	}
	return extent{name: string(b[w:]), bytes: int64(n)}, true
}

// NodeKey returns the key of one of the node's own values.
func NodeKey(sub byte) []byte { return []byte{spaceNode, sub} }

// QuarantineKey returns the key that stores the raft id of a group's quarantined replica.
func QuarantineKey(group uint64) []byte {
	return binary.BigEndian.AppendUint64(NodeKey(NodeUnsound), group)
}

// TombKey returns the key of a group's tombstone.
func TombKey(group uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{spaceTomb}, group)
}

// GroupKey returns the prefix of one keyspace of a group; the rest of the key is
// appended to it. Its capacity leaves room for an index.
func GroupKey(group uint64, sub byte) []byte {
	k := make([]byte, 0, 24)
	k = append(k, spaceGroup)
	k = binary.BigEndian.AppendUint64(k, group)
	return append(k, sub)
}

// GroupEnd returns the exclusive upper bound of one keyspace of a group.
func GroupEnd(group uint64, sub byte) []byte { return GroupKey(group, sub+1) }

// GroupRange returns the bounds of all keys of a group.
func GroupRange(group uint64) (lo, hi []byte) {
	return GroupKey(group, 0), GroupKey(group+1, 0)
}

// EntryKey returns the key of a group's log entry.
func EntryKey(group, index uint64) []byte {
	return binary.BigEndian.AppendUint64(GroupKey(group, SubEntry), index)
}

// GroupPrefix is the length of a group's key prefix, before the keyspace.
const GroupPrefix = 9
