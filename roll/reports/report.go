package reports

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/plural"
	"tidal/roll/canary"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Report is the summary of client requests during a roll, as the nodes counted them.
type Report struct {
	Event     string              `json:"event"` // always "report"
	Roll      uint64              `json:"roll"`
	Status    string              `json:"status"`
	Why       string              `json:"why,omitempty"`
	Requests  uint64              `json:"requests"`
	Refused   uint64              `json:"refused"`
	ByReason  map[api.Code]uint64 `json:"refused_by,omitempty"`
	LongestMS float64             `json:"longest_ms"` // maximum over the nodes
	P99Before float64             `json:"p99_before_ms"`
	P99During float64             `json:"p99_during_ms"`
	Nodes     []NodeReport        `json:"nodes"`
	Kind      string              `json:"kind,omitempty"` // KindGeneric, or empty for a tidal cluster
	// Dropped is api.RequestCounts.Dropped for all nodes. Refused does not include those connections.
	Dropped uint64 `json:"dropped_connections,omitempty"`
	// Canary holds the canary's results, if there was one. Its failures are included in Refused.
	Canary *canary.Report `json:"canary,omitempty"`
	// Route holds the results of Canary.Route, if there was one. Refused does not include its failures.
	Route *canary.Report `json:"route,omitempty"`
	// LongestHold is set if poolers have held their clients during a handover that has succeeded.
	LongestHold *Hold `json:"longest_hold,omitempty"`
	// Epoch is the epoch of the run that wrote the report. The figures include all earlier runs.
	Epoch uint64 `json:"epoch,omitempty"`
	// Unknown holds an explanation if the effect on clients was not measured. Refused is then
	// meaningless.
	Unknown string `json:"unknown,omitempty"`
	// Caveats say what the counts cannot show, for example because no client sent a request.
	Caveats []string `json:"caveats,omitempty"`
	// Failed is set if a problem has paused the roll. It is not set for a pause that the operator
	// asked for, directly or with Options.PauseAfter.
	Failed bool `json:"failed,omitempty"`
	// Hint says how to go on with a paused roll, for an operator who has not seen the output of its last run.
	Hint string `json:"hint,omitempty"`
	// FailedNode is the node that made the roll fail, if that happened after the node's restart.
	FailedNode string `json:"failed_node,omitempty"`
	// FailedSuccessor is the node that has taken over a leadership, and has not served. Why has the cause and the outcome.
	FailedSuccessor string `json:"failed_successor,omitempty"`
	// Leader is the node that leads after a switchover that is done. It is empty if several have taken over.
	Leader string `json:"leader,omitempty"`
	// PausedForLostWrites is set if the roll has paused because the cluster has lost writes of the canary.
	PausedForLostWrites bool `json:"paused_for_lost_writes,omitempty"`
	// GoesBack is set for a finished rollback, and for a roll that was aborted so that a rollback
	// could begin. When a roll ends without it, the nodes install the binaries that they are
	// running on trial.
	GoesBack bool `json:"goes_back,omitempty"`
	// NotRestarted lists the nodes that Options.If has left running.
	NotRestarted []string `json:"not_restarted,omitempty"`
	// Outcomes says what has happened to each finished node. Only a roll that reboots machines has it.
	Outcomes []Outcome `json:"outcomes,omitempty"`
	// Outdated lists the nodes that are outdated although the roll is done.
	Outdated []OutdatedNode `json:"outdated,omitempty"`
	// NotCompared says which facts of which nodes could not be compared before the stop and after the return, and why.
	NotCompared []string `json:"not_compared,omitempty"`
	// AcceptedLosses names what nodes have lost with the consent of --accept-loss.
	AcceptedLosses []string `json:"accepted_losses,omitempty"`
}

// NodeReport is the summary of client requests at one node.
type NodeReport struct {
	Node     string              `json:"node"`
	Requests uint64              `json:"requests"`
	Refused  uint64              `json:"refused"`
	ByReason map[api.Code]uint64 `json:"refused_by,omitempty"`
	// LongestMS is the duration of the slowest request, or ShutMS if that is longer.
	LongestMS float64 `json:"longest_ms"`
	ShutMS    int64   `json:"shut_ms,omitempty"` // how long a restart kept new connections waiting
	P99Before float64 `json:"p99_before_ms"`
	P99During float64 `json:"p99_during_ms"`
	// Unknown describes the requests that are missing from the figures.
	Unknown string `json:"unknown,omitempty"`
	// Warning lists the client timeouts that the wait of ShutMS has exceeded.
	Warning string `json:"warning,omitempty"`
	// UnusedConnections is the number of connections that the node closed before they had sent a
	// request.
	UnusedConnections int `json:"unused_connections,omitempty"`
	// StalledTransfers is the number of transfers that the node cut because they had stopped moving.
	StalledTransfers int `json:"stalled_transfers,omitempty"`
}

// Action says what a roll has done to a node.
type Action string

// These are the actions.
const (
	Rebooted    Action = "rebooted"
	Restarted   Action = "restarted"
	LeftRunning Action = "left running"
)

// Outcome is the result for a node that a roll with reboots has finished.
type Outcome struct {
	Node   string `json:"node"` // A node of another cluster on the same machines is named CLUSTER/NODE.
	Action Action `json:"action"`
	// RestartedBy is "a package" or "its handover" if that is known to have restarted the node. The roll may have
	// restarted or rebooted it afterwards too.
	RestartedBy string `json:"restarted_by,omitempty"`
	// Replaced names the file for whose sake the node was restarted after a patch.
	Replaced string `json:"replaced,omitempty"`
	// ReplacedUnknown is the reason why tidal could not tell whether the node runs a replaced file.
	ReplacedUnknown string `json:"replaced_unknown,omitempty"`
	// StillReplaced names a replaced file that the node runs even after its restart.
	StillReplaced string `json:"still_replaced,omitempty"`
	// Packages lists what the node's machine has installed, each as "NAME VERSION". MorePackages counts those
	// beyond the first hundred. Of several nodes on one machine, only one has the list.
	Packages        []string `json:"packages,omitempty"`
	MorePackages    int      `json:"more_packages,omitempty"`
	PackagesUnknown string   `json:"packages_unknown,omitempty"`
	// KeptBack names the packages that are not on hold, and whose upgrades the patch has left out. KeptBackUnknown is the
	// reason why tidal could not ask for those.
	KeptBack        string `json:"kept_back,omitempty"`
	KeptBackUnknown string `json:"kept_back_unknown,omitempty"`
	// OtherServices lists the systemd units on the node's machine that belong to no node of the roll, and still run a
	// replaced file. OtherServicesUnknown is the reason why tidal could not ask for those.
	OtherServices        []string `json:"other_services,omitempty"`
	OtherServicesUnknown string   `json:"other_services_unknown,omitempty"`
}

// maxReportedPackages keeps the report of a large cluster within the size that the journal takes.
const maxReportedPackages = 2000

// LimitPackages replaces the lists of packages by their counts once the report has listed enough.
func (r *Report) LimitPackages() {
	room := maxReportedPackages
	for i := range r.Outcomes {
		outcome := &r.Outcomes[i]
		kept := min(len(outcome.Packages), room)
		outcome.MorePackages += len(outcome.Packages) - kept
		outcome.Packages = outcome.Packages[:kept]
		room -= kept
	}
}

// AddNotes adds the warnings and the caveats that follow from the figures. Call it once, when the figures are complete.
func (r *Report) AddNotes(o *plans.Options) {
	r.noteUnmeasured()
	r.noteLongRestarts()
	r.noteCaveats(o)
}

// noteUnmeasured notes in the report that clients were not measured, if the cluster is generic and
// had no canary.
func (r *Report) noteUnmeasured() {
	if r.Kind == clusterview.KindGeneric && r.Canary == nil {
		r.Unknown = "clients were not measured: there was no canary, so requests may have failed"
	}
}

// noteCaveats adds notes to r.Caveats about what the request counts cannot show, so that nobody
// takes "0 of 0 requests were refused" as proof that clients would have noticed nothing.
func (r *Report) noteCaveats(o *plans.Options) {
	if r.Kind == clusterview.KindGeneric {
		return
	}
	countsAreComplete := !slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.Unknown != "" })
	if r.Requests == 0 {
		cause := "no client sent a request"
		if !countsAreComplete {
			cause = "no request was counted"
		}
		r.Caveats = append(r.Caveats, cause+" during the roll, so the count proves nothing. To measure a roll, run `tidal bench` beside it")
	}

	r.noteClosings()
	r.noteAbandonedConnections()
	if r.Dropped > 0 {
		r.Caveats = append(r.Caveats, "clients of gRPC dropped "+plural.Count(r.Dropped, "connection")+" while a node's port was shut. "+
			"A client with several endpoints has lost nothing by that, but one with a single endpoint has failed, so check your clients' errors")
	}

	const uncounted = "The nodes cannot count refused connections, so check your clients' errors too"
	switch {
	case o.Driver == plans.DriverInPlace || o.Driver == "":
	case o.Preset == plans.PresetSystemd:
		r.Caveats = append(r.Caveats, "this driver closes a node's port, unless tidal.socket holds it open. "+uncounted)
	case o.Driver == plans.DriverKubernetes || o.Preset != "":
		r.Caveats = append(r.Caveats, "this driver closes a node's port. "+uncounted)
	default:
		r.Caveats = append(r.Caveats, "this driver may close a node's port. "+uncounted)
	}
}

// noteAbandonedConnections explains the refusals that no node has answered.
func (r *Report) noteAbandonedConnections() {
	abandoned := r.ByReason["abandoned"]
	if abandoned == 0 {
		return
	}
	r.Caveats = append(r.Caveats, "clients gave up "+plural.Count(abandoned, "connection")+" while a node's port was shut, "+
		"and each counts as a refused request. Under TLS, that includes the health checks of a load balancer")
}

// noteClosings adds caveats if nodes have closed connections before their first request, or have cut
// stalled transfers. A node cannot know whether those clients still wanted anything, so neither counts
// as a refusal.
func (r *Report) noteClosings() {
	var unused, stalled []string
	for _, n := range r.Nodes {
		if n.UnusedConnections > 0 {
			unused = append(unused, fmt.Sprintf("node %s closed %s", n.Node, plural.Count(n.UnusedConnections, "unused connection")))
		}
		if n.StalledTransfers > 0 {
			stalled = append(stalled, fmt.Sprintf("node %s cut %s", n.Node, plural.Count(n.StalledTransfers, "stalled transfer")))
		}
	}

	if len(unused) > 0 {
		r.Caveats = append(r.Caveats, strings.Join(unused, ", and ")+
			". Clients often keep such spare connections. A first request that was sent just then has failed, and is not counted")
	}
	if len(stalled) > 0 {
		r.Caveats = append(r.Caveats, strings.Join(stalled, ", and ")+
			". A transfer that has stopped moving does not count as refused, and the node's log names its client")
	}
}

// Outdated says that a node runs with other settings or another program than its next start would.
type Outdated struct {
	// Why is the reason. It is empty if the node is up to date.
	Why string `json:"why,omitempty"`
	// Procedure is set if no roll can bring the node up to date, and tells the operator what can.
	Procedure string `json:"procedure,omitempty"`
}

// OutdatedNode is a node that a finished roll has left outdated, or of which that is unknown.
type OutdatedNode struct {
	Outdated

	Node string `json:"node"` // A node of another cluster on the same machines is named CLUSTER/NODE.
	// Unknown is the reason why tidal could not ask the node. Why is then empty.
	Unknown string `json:"unknown,omitempty"`
}
