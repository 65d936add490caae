package roll

// Close marks a table as closed by an unfinished restore.
func (t *Table) Close() { t.closed = true }

// CannotReach sets the peers whose probes fail.
func (n *Node) CannotReach(peers ...string) { n.unreached = peers }

// SetLag makes the replica on a node lag by some entries, and gives it a part of a snapshot. With 0 entries it is level.
func (t *Table) SetLag(node string, missingEntries, snapshotBytes uint64) {
	t.lagging = nil
	if missingEntries > 0 {
		t.lagging = []laggingReplica{{node: node, missingEntries: missingEntries, snapshotBytes: snapshotBytes}}
	}

	for i := range t.Replicas {
		if t.Replicas[i].Node == node {
			t.Replicas[i].Level = missingEntries == 0
		}
	}
}
