package api

import "time"

const (
	sameEventWithin = 6 * time.Second // longer than a node can be absent without losing its lease
	catchUpTime     = 3 * time.Second // after its lease, in which a node still reports what it has missed
)

// FirstReports returns a filter for the events of all nodes, which it must get in the order of their times. Every node reports
// the events of the cluster. The filter accepts the earliest report, and ignores a node that was absent.
func FirstReports() func(Event) bool {
	type subject struct {
		kind             EventKind
		member, from, to string
	}
	first := map[subject]Event{}
	absent := map[string]bool{}
	returned := map[string]time.Time{}
	return func(e Event) bool {
		if e.Kind.OfNode() {
			return true
		}
		if e.Kind == EventLease && absent[e.Member] {
			delete(absent, e.Member)
			returned[e.Member] = e.Time
		}
		if absent[e.Node] || e.Time.Sub(returned[e.Node]) < catchUpTime {
			return false
		}
		if e.Member != e.Node && (e.Kind == EventLeaseEnded || e.Kind == EventNodeJoined) {
			absent[e.Member] = true
		}
		// Nodes group the tables differently, so one node reports all events of a subject.
		s := subject{e.Kind, e.Member, e.From, e.To}
		if e.Kind == EventMetaLeader {
			s.from = "" // some nodes knew no leader in between
		}
		earlier := first[s]
		if earlier.Node != e.Node && e.Time.Sub(earlier.Time) < sameEventWithin {
			return false
		}
		first[s] = e
		return true
	}
}
