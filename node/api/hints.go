package api

// KeepDiskHint is the advice for a node whose disk cannot be used. A single node cannot know
// whether that disk is the last copy, so the hint leaves the verdict to a quorum.
//
// Deprecated: internal to tidal.
func KeepDiskHint(node string) string {
	return "keep its data directory, stop the node, and run `tidal node replace " + node + "`, which asks the other nodes whether they have all data; " +
		MajorityLostHint
}

// MajorityLostHint is the advice for a cluster that cannot reach a quorum again.
const MajorityLostHint = "if most disks are lost or refused, `tidal cluster recover` builds a new cluster from the remaining ones"

// LostWritesHint is the advice for a node that holds acknowledged writes which its cluster has lost.
const LostWritesHint = "keep this disk, and copy the rows out as \"Acknowledged writes are lost\" in docs/repair/disasters.md shows"
