package roll

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/plural"
)

// noteCaveats adds notes to r.Caveats about what the request counts cannot show, so that nobody
// takes "0 of 0 requests were refused" as proof that clients would have noticed nothing.
func (r *Report) noteCaveats(o *Options) {
	if !traitsOf(r.Kind).countsRequests {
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
	case o.Driver == DriverInPlace || o.Driver == "":
	case o.Preset == PresetSystemd:
		r.Caveats = append(r.Caveats, "this driver closes a node's port, unless tidal.socket holds it open. "+uncounted)
	case o.Driver == DriverKubernetes || o.Preset != "":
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
