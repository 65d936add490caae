package node

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/raft/rafthost"
)

// blameAfter is the time for which the raft loop's current task must have run to count as the cause
// of a stall.
const blameAfter = 250 * time.Millisecond

// stallCause explains a stall of the raft loop.
func (n *node) stallCause() string {
	a := n.host.Activity()
	id := api.TableID(a.Group)
	name := id.String()
	if t, exists := n.cluster.View().Table(id); exists {
		name = t.Name
	}
	return explainStall(a, n.host.Clock(), name)
}

// explainStall describes what blocks the raft loop. It blames the loop's current task only if that
// has run for at least blameAfter. table is the name of the table that the task belongs to.
func explainStall(a rafthost.Activity, now time.Duration, table string) string {
	switch {
	case a.Task == rafthost.Stepping || now-a.Since < blameAfter:
		return "it is not waiting for the disk, so the node may lack processor time or memory"
	case a.Task == rafthost.Writing:
		return "it is waiting for the disk"
	case api.TableID(a.Group) == api.MetaGroup:
		return "it is applying a change of the metadata"
	}
	return "it is applying a write to table " + table
}
