package ready

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// Phase is a stage in a node's life cycle.
type Phase string

// The phases, in their order.
const (
	Prepare Phase = "prepare"
	Listen  Phase = "listen"
	Start   Phase = "start"
	Serving Phase = "serving"
	Drain   Phase = "drain"
	Stop    Phase = "stop"
)

// maxBehind bounds how many tables are named; the rest is counted.
const maxBehind = 20

// Input is the node state that determines readiness.
type Input struct {
	Phase       Phase
	Formed      bool          // the node belongs to a cluster
	Leased      bool          // the lease is granted and not known to have ended
	Draining    bool          // drained by an operator; a stop shows in Phase
	Members     Contact       // with the members that are not retired
	Voters      Contact       // with the voters of the metadata
	Full        string        // description of the free space if the disk is full; else ""
	Quarantined []string      // tables whose local replicas are quarantined
	Stalled     time.Duration // duration of a stall of the raft loop; 0 if it is not stalled
	StallCause  string
	Leaderless  string // explanation if other nodes follow a metadata leader and this node does not; else ""
	Meta        Replica
	Tables      []Replica // local replicas
}

// Contact counts a set of nodes, and those of them that were heard recently. A node hears itself.
type Contact struct{ Heard, Total int }

func (c Contact) minority() bool { return 2*c.Heard < c.Total }

// Replica is one replica on this node.
type Replica struct {
	Table     string // name
	HasLeader bool   // some live node knows a leader of its group
	Applied   uint64
	Latch     Latch // as it was when Applied was read

	Unpromoted bool // it replaces a voter that was lost with the disk, and does not vote yet

	Receives bool    // a snapshot is being received
	Snapshot float64 // received fraction, from 0 to 1
}

// Reasons lists the reasons why the node is not ready; it is empty for a ready node. A starting or
// stopping node reports only that state.
func Reasons(in Input) []api.Reason {
	switch in.Phase {
	case Serving:
		return serving(in)
	case Drain:
		return []api.Reason{{Code: "draining", Detail: "the node hands over its tables and will stop"}}
	case Stop:
		return []api.Reason{{Code: "stopping", Detail: "the node is stopping"}}
	case Prepare, Listen, Start:
	}
	reasons := []api.Reason{{Code: "starting", Detail: "the node is in phase " + string(in.Phase)}}
	if in.Phase == Start && !in.Formed {
		reasons = append(reasons, forming())
	}
	return reasons
}

func forming() api.Reason {
	return api.Reason{Code: "forming", Detail: "the node belongs to no cluster yet"}
}

// Stalled returns the reason for a stall of the raft loop with the given duration and cause.
func Stalled(duration time.Duration, cause string) api.Reason {
	return api.Reason{
		Code:   "stalled",
		Detail: fmt.Sprintf("the raft loop has been stalled for %v: %s", duration.Truncate(100*time.Millisecond), cause),
	}
}

func serving(in Input) []api.Reason {
	var reasons []api.Reason
	if in.Stalled > 0 {
		reasons = append(reasons, Stalled(in.Stalled, in.StallCause))
	}
	if !in.Formed {
		return append(reasons, forming())
	}
	if in.Full != "" {
		reasons = append(reasons, api.Reason{Code: "disk-full", Detail: in.Full})
	}
	if !in.Leased {
		reasons = append(reasons, api.Reason{Code: "no-lease", Detail: "the node's lease is not granted"})
	}
	if in.Draining {
		reasons = append(reasons, api.Reason{Code: "draining", Detail: "the node was ordered to hand over its tables"})
	}
	// Dead learners cost no quorum, and tables outlive the loss of the metadata's voters.
	if in.Members.minority() && in.Voters.minority() {
		reasons = append(reasons, api.Reason{
			Code: "isolated",
			Detail: fmt.Sprintf("the node hears %d of %d members, and %d of the metadata's %d voters",
				in.Members.Heard, in.Members.Total, in.Voters.Heard, in.Voters.Total),
		})
	}
	reasons = append(reasons, quarantined(in.Quarantined)...)
	if !in.Meta.Latch.CaughtUp() {
		r := behind(&in.Meta)
		r.Code = "meta-behind"
		r.Table = ""
		reasons = append(reasons, r)
	} else if in.Leaderless != "" {
		reasons = append(reasons, api.Reason{Code: "meta-behind", Detail: in.Leaderless})
	}
	return append(reasons, tablesBehind(in.Tables)...)
}

// quarantined returns a reason for each quarantined replica.
func quarantined(tables []string) []api.Reason {
	var reasons []api.Reason
	for _, name := range tables[:min(len(tables), maxBehind)] {
		reasons = append(reasons, api.Reason{
			Code: "replica-differs", Table: name, Detail: "the replica here differs from what most others have, and serves nothing",
		})
	}
	if more := len(tables) - len(reasons); more > 0 {
		reasons = append(reasons, api.Reason{Code: "replica-differs", Detail: fmt.Sprintf("and %d more tables", more)})
	}
	return reasons
}

// CaughtUp reports whether no replica keeps the node from being ready.
func CaughtUp(in *Input) bool { return in.Meta.Latch.CaughtUp() && len(tablesBehind(in.Tables)) == 0 }

// tablesBehind returns a reason for each table that has not caught up. A table without a known
// leader is skipped, because no other node could serve it either.
func tablesBehind(replicas []Replica) []api.Reason {
	var reasons []api.Reason
	more := 0
	for i := range replicas {
		r := &replicas[i]
		switch {
		case (r.Latch.CaughtUp() && !r.Unpromoted) || !r.HasLeader:
		case len(reasons) < maxBehind:
			reasons = append(reasons, behind(r))
		default:
			more++
		}
	}
	if more > 0 {
		reasons = append(reasons, api.Reason{Code: "table-behind", Detail: fmt.Sprintf("and %d more tables", more)})
	}
	return reasons
}

func behind(r *Replica) api.Reason {
	reason := api.Reason{Code: "table-behind", Table: r.Table}
	goal, known := r.Latch.Goal()
	switch {
	case !known:
		reason.Detail = "no leader has announced a commit index yet"
	case r.Applied >= goal.Index && r.Unpromoted:
		reason.Detail = "has caught up, and waits to become a voter"
	case r.Applied >= goal.Index:
		reason.Detail = fmt.Sprintf("has just reached entry %d", goal.Index)
	default:
		reason.Lag = goal.Index - r.Applied
		reason.Detail = fmt.Sprintf("has applied %d of %d entries", r.Applied, goal.Index)
	}
	if r.Receives {
		reason.Snapshot = &r.Snapshot
		reason.Detail += fmt.Sprintf(", and receives a snapshot, of which %.0f %% are here", 100*r.Snapshot)
	}
	return reason
}

// Frontier is the commit index of a leader that has applied an entry of its own term. The zero
// value means unknown.
type Frontier struct {
	Term  uint64
	Index uint64
}

// known reports whether f is a real frontier, whose term and index are never zero.
func (f Frontier) known() bool { return f.Term > 0 && f.Index > 0 }

// Latch records that a replica has caught up once. The zero value has no frontier. Use a new Latch
// for each lease, and for the metadata at each start. It may be copied, and is not safe for
// concurrent use.
type Latch struct {
	goal     Frontier
	caughtUp bool
}

// Heard records a leader's frontier. The goal is the first frontier of the highest term, so that a
// replica does not chase a moving target.
func (l *Latch) Heard(f Frontier) {
	if f.known() && f.Term > l.goal.Term {
		l.goal = f
	}
}

// Applied records the replica's applied index, and reports whether the replica has ever caught up.
// Call it after Heard and after applying entries.
func (l *Latch) Applied(index uint64) bool {
	if l.goal.known() && index >= l.goal.Index {
		l.caughtUp = true
	}
	return l.caughtUp
}

// Lead sets the latch for a leader that has applied an entry of its own term.
func (l *Latch) Lead() { l.caughtUp = true }

// CaughtUp reports whether the replica has caught up once.
func (l *Latch) CaughtUp() bool { return l.caughtUp }

// Goal returns the frontier to reach, and whether there is one.
func (l *Latch) Goal() (Frontier, bool) { return l.goal, l.goal.known() }
