package roll

import (
	"fmt"

	"tidal/node/kit/plural"
)

// KindGeneric is the kind of a cluster that is not tidal. A roll knows only the reachability,
// readiness and incarnation of its nodes, and nothing of tables, owners or refused requests.
const KindGeneric = "generic"

// clusterTraits holds everything that the checks and the runner do differently for tidal clusters
// and for generic ones. A Cluster selects its traits with View.Kind. The plan stores that kind, so
// that a resumed roll has the same traits.
type clusterTraits struct {
	// claimsExpire is set if a drain ends by itself unless it is renewed. Otherwise only Undrain
	// ends it.
	claimsExpire bool
	// countsRequests is set if the nodes count their requests, so that Cluster.Requests works.
	countsRequests bool

	checks       func(*View, Question) []Check
	checkRefused func(Question) Check

	// The remaining fields are the messages that describe a node's steps.
	drainNote      func(owned int) string
	handOverStatus func(owned int, leads bool) string
	peersAckedNote string
	ownersBackNote string
	notLevelHint   string
	oldIncarnation string // a format that takes the incarnation and the node's state
	undrainFailed  string // a format that takes the error
}

// traitsOf returns the traits of a kind of cluster.
func traitsOf(kind string) clusterTraits {
	if kind == KindGeneric {
		return genericTraits()
	}
	return tidalTraits()
}

func (p *Plan) traits() clusterTraits { return traitsOf(p.Kind) }

func tidalTraits() clusterTraits {
	return clusterTraits{
		claimsExpire:   true,
		countsRequests: true,
		checks:         tidalChecks,
		checkRefused:   checkRefused,
		drainNote:      func(owned int) string { return "it owns " + plural.Count(owned, "table") },
		handOverStatus: func(owned int, leads bool) string {
			return fmt.Sprintf("it owns %s, and leads the metadata: %t", plural.Count(owned, "table"), leads)
		},
		notLevelHint:   "the node's /health shows the cause, and `tidal wait caught-up` waits until it has caught up; then `tidal roll resume`",
		oldIncarnation: "its peers still see incarnation %s, %s",
		undrainFailed:  "its claim could not be released, and will expire: %v",
	}
}

func genericTraits() clusterTraits {
	return clusterTraits{
		checks:       genericChecks,
		checkRefused: checkCanary,
		drainNote:    func(int) string { return "" },
		handOverStatus: func(int, bool) string {
			return "its drain is done, but it still leads, or its leader probe gets no answer"
		},
		peersAckedNote: "not checked: requests still routed to the node",
		ownersBackNote: "not checked: the return of its leadership",
		notLevelHint:   "the node's log shows the cause, or it needs longer than --stall to catch up; once `tidal status` shows it serving: `tidal roll resume`",
		oldIncarnation: "its incarnation is still %s, %s",
		undrainFailed:  "it could not be undrained, and stays drained: %v",
	}
}
