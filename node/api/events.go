package api

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/plural"
)

// EventKind is the type of an event.
type EventKind string

// The event kinds. Every node reports cluster events as it observes them. A node event is reported
// only by the affected node.
const (
	EventHeartbeat    EventKind = "heartbeat"      // keep-alive on an idle stream
	EventGap          EventKind = "gap"            // Count events were dropped from the history
	EventLease        EventKind = "lease"          // cluster: Member got a lease as Incarnation
	EventLeaseEnded   EventKind = "lease-ended"    // cluster: the lease of Member's Incarnation ended
	EventDraining     EventKind = "draining"       // cluster: Member is handing over its tables
	EventUndrained    EventKind = "undrained"      // cluster: Member may own tables again
	EventMetaLeader   EventKind = "meta-leader"    // cluster: To leads the meta group in Term
	EventOwner        EventKind = "owner"          // cluster: Tables went from From to To
	EventTableCreated EventKind = "table-created"  // cluster
	EventTableDropped EventKind = "table-dropped"  // cluster
	EventReplicas     EventKind = "replicas"       // cluster: the replica sets of Tables changed
	EventMove         EventKind = "move"           // cluster: replicas of Tables begin to move from From to To; Why is a MoveReason
	EventNodeJoined   EventKind = "node-joined"    // cluster: Member was admitted
	EventNodeLeaving  EventKind = "node-leaving"   // cluster: the removal of Member has started
	EventNodeStaying  EventKind = "node-staying"   // cluster: the removal of Member was cancelled
	EventNodeRemoved  EventKind = "node-removed"   // cluster: the removal of Member has finished
	EventMetaVoters   EventKind = "meta-voters"    // cluster: the metadata voters changed from From to To
	EventPhase        EventKind = "phase"          // node: the phase changed from From to To
	EventClaim        EventKind = "claim"          // node: To claimed the node's drain
	EventSnapshot     EventKind = "snapshot"       // node: Count snapshots were sent, taken or failed; Why has the result
	EventRefused      EventKind = "refused"        // node: Count requests of Client were refused with the code Why
	EventFenced       EventKind = "replica-fenced" // node: its replicas of Tables differ from the majority and are quarantined
	EventNodeRefused  EventKind = "node-refused"   // node: From refuses connections with Member, which runs as Incarnation

	EventCertificateDue EventKind = "certificate-due" // node: the certificate From, which Member uses or accepts, expires at To

	EventAdmin     EventKind = "admin"      // node: Client sent the administrative Request, Count times; Why is the code of a failure
	EventForbidden EventKind = "forbidden"  // node: Client lacked the rights for Request, Count times
	EventTableFull EventKind = "table-full" // node: Tables, which it owns, have reached their size limits
	EventAbandoned EventKind = "abandoned"  // node: the work From at Member was given up; Why is the cause
)

// EventKinds returns all kinds, in the order of docs/reference/monitoring.md.
func EventKinds() []EventKind {
	return []EventKind{
		EventHeartbeat, EventGap, EventLease, EventLeaseEnded, EventDraining, EventUndrained, EventMetaLeader, EventOwner,
		EventTableCreated, EventTableDropped, EventReplicas,
		EventMove, EventNodeJoined, EventNodeLeaving, EventNodeStaying, EventNodeRemoved, EventMetaVoters,
		EventPhase, EventClaim, EventSnapshot, EventRefused, EventFenced, EventNodeRefused, EventCertificateDue,
		EventAdmin, EventForbidden, EventTableFull, EventAbandoned,
	}
}

// OfNode reports whether the kind is reported only by the affected node.
func (k EventKind) OfNode() bool {
	switch k {
	case EventPhase, EventClaim, EventSnapshot, EventRefused, EventFenced, EventNodeRefused, EventCertificateDue, EventAdmin, EventForbidden, EventTableFull, EventAbandoned:
		return true
	default:
		return false
	}
}

// MaxEventTables is the maximum number of tables that an event names; Count has the total.
const MaxEventTables = 10

// Event is one line of GET /cluster/events.
type Event struct {
	ID          string       `json:"id"` // the node's incarnation and a sequence number, as a.17.3f2a9c1b/42
	Time        time.Time    `json:"time"`
	Node        string       `json:"node"` // reporting node
	Kind        EventKind    `json:"kind"`
	Member      string       `json:"member,omitempty"` // affected node
	Incarnation *Incarnation `json:"incarnation,omitempty"`
	Tables      []string     `json:"tables,omitempty"` // at most MaxEventTables
	Count       int          `json:"count,omitempty"`
	From        string       `json:"from,omitempty"`
	To          string       `json:"to,omitempty"`
	Term        uint64       `json:"term,omitempty"`
	Why         string       `json:"why,omitempty"`
	Client      string       `json:"client,omitempty"`  // the name in its certificate
	Request     string       `json:"request,omitempty"` // as its method, path and body
}

// FoldEvents returns a list, the oldest first, in which the events about equal requests are one, with the sum of their
// counts and the last one's time. Only refusals may stand between them.
func FoldEvents(list []Event) (folded []Event) {
	const lookBack = 100 // keeps the work linear
	for _, e := range list {
		for i := len(folded) - 1; i >= max(len(folded)-lookBack, 0); i-- {
			earlier := &folded[i]
			if e.repeats(earlier) {
				e.ID = earlier.ID
				e.Count = e.Count + earlier.Count
				folded = slices.Delete(folded, i, i+1)
				break
			}
			if earlier.Kind != EventRefused && earlier.Kind != EventForbidden {
				break
			}
		}
		folded = append(folded, e)
	}
	return folded
}

func (e Event) repeats(earlier *Event) bool {
	counted := e.Kind == EventRefused || e.Kind == EventForbidden || e.Kind == EventAdmin
	sameNode := e.Kind != EventRefused || e.Member == earlier.Member
	if strings.Contains(e.Request, " /v1/node/") { // the request is about the node that gets it
		sameNode = e.Node == earlier.Node
	}
	return counted && sameNode && e.Kind == earlier.Kind && e.Client == earlier.Client && e.Request == earlier.Request &&
		e.Why == earlier.Why && slices.Equal(e.Tables, earlier.Tables)
}

// EventID returns the id of an incarnation's nth event.
func EventID(inc Incarnation, n uint64) string { return inc.String() + "/" + strconv.FormatUint(n, 10) }

// ParseEventID is the inverse of EventID.
func ParseEventID(id string) (Incarnation, uint64, error) {
	of, number, ok := strings.Cut(id, "/")
	n, err := strconv.ParseUint(number, 10, 64)
	if !ok || err != nil {
		return Incarnation{}, 0, fmt.Errorf("event id %q: want INCARNATION/NUMBER", clip.Input(id))
	}
	inc, err := ParseIncarnation(of)
	if err != nil {
		return Incarnation{}, 0, fmt.Errorf("event id %q: %w", clip.Input(id), err)
	}
	return inc, n, nil
}

// String describes the event in one sentence.
func (e Event) String() string {
	switch e.Kind {
	case EventGap:
		return plural.Count(e.Count, "event") + " discarded"
	case EventLease:
		return "node " + e.Member + " is live, with the boot id " + e.incarnation()
	case EventLeaseEnded:
		if e.Why == "given up" {
			return "node " + e.Member + " has released its lease for an orderly stop"
		}
		return "node " + e.Member + " has no lease any more" + because(e.Why)
	case EventDraining:
		return "node " + e.Member + " hands over what it owns"
	case EventUndrained:
		return "node " + e.Member + " takes tables again"
	case EventMetaLeader:
		return e.metaLeader()
	case EventOwner:
		if e.From == "" {
			return e.tables() + " owned by " + e.To + ownerReason(e.Why)
		}
		return e.tables() + " from " + e.From + " to " + e.To + ownerReason(e.Why)
	case EventTableCreated:
		return e.tables() + " created"
	case EventTableDropped:
		return e.tables() + " dropped"
	case EventReplicas:
		return e.tables() + ": replicas on " + orNone(e.From) + " are now on " + orNone(e.To)
	case EventPhase:
		return "node " + e.Member + ": phase " + e.To
	case EventClaim:
		if e.To == "" {
			return "node " + e.Member + ": the claim of " + e.From + " on its drain is over"
		}
		return "node " + e.Member + ": drain claimed by " + e.To
	case EventSnapshot:
		return fmt.Sprintf("node %s: %s %s", e.Member, plural.Count(e.Count, "snapshot"), e.Why)
	case EventRefused:
		return fmt.Sprintf("node %s refused %s%s: %s%s", e.Member, plural.Count(e.Count, "request"), e.ofClient(), e.Why, e.ofTables())
	case EventAdmin, EventForbidden:
		return e.audited()
	case EventTableFull:
		return e.tables() + " is at its size limit, and refuses puts"
	case EventFenced:
		return "node " + e.Member + ": " + e.tables() + ": the replica differs from most others, and serves nothing"
	case EventNodeRefused:
		who := "node " + e.Member
		if e.Incarnation != nil {
			who += ", with the boot id " + e.incarnation() + ","
		}
		return who + " is refused by " + e.From + because(e.Why)
	case EventCertificateDue:
		return "node " + e.Member + ": the certificate " + e.From + " is due, and expires at " + e.To
	default:
		return e.layoutChange()
	}
}

// layoutChange is String for changes of members and replicas. Other kinds give their name.
func (e Event) layoutChange() string {
	switch e.Kind {
	case EventMove:
		return e.tables() + ": replicas moving " + route(e.From, e.To) + because(MoveReason(e.Why).Text())
	case EventAbandoned:
		return "node " + e.Member + ": " + e.From + " was given up" + because(e.Why)
	case EventNodeJoined:
		return "node " + e.Member + " has joined the cluster"
	case EventNodeLeaving:
		return "node " + e.Member + " is leaving the cluster"
	case EventNodeStaying:
		return "node " + e.Member + " stays: its removal was cancelled"
	case EventNodeRemoved:
		return "node " + e.Member + " was removed from the cluster"
	case EventMetaVoters:
		return "metadata voters changed from " + e.From + " to " + e.To
	default:
		return string(e.Kind)
	}
}

// audited is String for an administrative request and for a refusal of rights.
func (e Event) audited() string {
	who := "client " + e.Client
	what := cmp.Or(e.Request, "other requests")
	times := ""
	if e.Client == "" {
		who = "an unnamed client"
	}
	if e.Count > 1 {
		times = fmt.Sprintf(" (%d times)", e.Count)
	}
	switch {
	case e.Kind == EventForbidden:
		return who + " was denied " + what + e.ofTables() + times
	case e.Why != "":
		return who + " failed with " + e.Why + times + ": " + what
	}
	return who + times + ": " + what
}

func (e Event) ofClient() string {
	if e.Client == "" {
		return ""
	}
	return " of " + e.Client
}

func (e Event) incarnation() string {
	if e.Incarnation == nil {
		return "?"
	}
	return e.Incarnation.String()
}

func (e Event) metaLeader() string {
	if e.To == "" && e.Node != "" { // the node may be cut off from a leader
		return "node " + e.Node + " knows no leader of the metadata"
	}
	if e.To == "" {
		return "the metadata has no leader"
	}
	return fmt.Sprintf("metadata led by %s in term %d", e.To, e.Term)
}

func (e Event) tables() string {
	switch {
	case len(e.Tables) == 0:
		return plural.Count(e.Count, "table")
	case e.Count <= 1:
		return "table " + e.Tables[0]
	case e.Count <= 3 && len(e.Tables) == e.Count:
		return "tables " + strings.Join(e.Tables, ", ")
	}
	return fmt.Sprintf("%d tables (%s and more)", e.Count, e.Tables[0])
}

func (e Event) ofTables() string {
	if len(e.Tables) == 0 {
		return ""
	}
	return " (" + strings.Join(e.Tables, ", ") + ")"
}

// ownerReason puts the field Why of an EventOwner into plain words. Programs read that field, so it keeps its terms.
func ownerReason(why string) string {
	switch why {
	case "to its place":
		return ", the preferred leader"
	case "it had none", "found so":
		return ""
	}
	return because(why)
}

func because(why string) string {
	if why == "" {
		return ""
	}
	return ": " + why
}

func orNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}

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
