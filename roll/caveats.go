package roll

import "slices"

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

	const uncounted = "The nodes cannot count refused connections, so check your clients' errors too"
	switch {
	case o.Driver == DriverInPlace || o.Driver == "":
	case o.PresetName() == PresetSystemd:
		r.Caveats = append(r.Caveats, "this driver closes a node's port, unless tidal.socket holds it open. "+uncounted)
	case o.Driver == DriverKubernetes || o.PresetName() != "":
		r.Caveats = append(r.Caveats, "this driver closes a node's port. "+uncounted)
	default:
		r.Caveats = append(r.Caveats, "this driver may close a node's port. "+uncounted)
	}
}
