package roll

// LaggingReplica says how far a replica is from being level.
type LaggingReplica struct {
	Node           string
	MissingEntries uint64
	SnapshotBytes  uint64 // These have arrived of a snapshot. It is 0 without one.
}

// catchUpWatcher decides whether lagging replicas advance. A wait's status text cannot tell that: the lag of a busy
// table grows while a snapshot is on its way, and the texts of the nodes have only rising numbers.
//
// Only a replica's best figures so far count, so a snapshot that always starts again cannot keep a wait going for ever.
type catchUpWatcher struct {
	// onlyNode is the node whose replicas count, or anyNode.
	onlyNode string
	best     map[replicaName]LaggingReplica
}

// anyNode makes a catchUpWatcher count the replicas of all nodes.
const anyNode = ""

type replicaName struct{ table, node string }

func newCatchUpWatcher(onlyNode string) *catchUpWatcher {
	return &catchUpWatcher{onlyNode: onlyNode, best: map[replicaName]LaggingReplica{}}
}

// observe reports whether a replica has come further than in all earlier views.
func (w *catchUpWatcher) observe(v *View) (hasAdvanced bool) {
	for i := range v.Tables {
		table := &v.Tables[i]
		for _, replica := range table.Lagging {
			counts := w.onlyNode == anyNode || replica.Node == w.onlyNode
			if counts && w.observeReplica(table.Name, replica) {
				hasAdvanced = true
			}
		}
	}
	return hasAdvanced
}

func (w *catchUpWatcher) observeReplica(table string, now LaggingReplica) (hasAdvanced bool) {
	name := replicaName{table: table, node: now.Node}
	best, wasSeen := w.best[name]

	switch {
	case !wasSeen:
		w.best[name] = now
		return false
	case now.SnapshotBytes > best.SnapshotBytes:
		// The writes that arrive during a snapshot follow it, so the lag from before the snapshot is no measure any more.
		best = now
	case now.MissingEntries < best.MissingEntries:
		best.MissingEntries = now.MissingEntries
	default:
		return false
	}

	w.best[name] = best
	return true
}
