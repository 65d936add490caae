package roll

// SetLag makes the replica on a node lag by some entries, and gives it a part of a snapshot. With 0 entries it is level.
func (t *Table) SetLag(node string, missingEntries, snapshotBytes uint64) {
	t.Lagging = nil
	if missingEntries > 0 {
		t.Lagging = []LaggingReplica{{Node: node, MissingEntries: missingEntries, SnapshotBytes: snapshotBytes}}
	}

	for i := range t.Replicas {
		if t.Replicas[i].Node == node {
			t.Replicas[i].Level = missingEntries == 0
		}
	}
}
