package roll

import "fmt"

// KindGeneric is the kind of a cluster that is not tidal. A roll knows only the reachability,
// readiness and incarnation of its nodes, and nothing of tables, owners or refused requests.
const KindGeneric = "generic"

// traits holds everything in which kinds of cluster differ for the gate and the runner. A
// Cluster selects its traits with View.Kind, which the plan keeps for a resumed roll.
type traits struct {
	claimsExpire   bool // a drain ends unless it is renewed; otherwise only Undrain ends it
	countsRequests bool // Cluster.Requests works

	checks       func(*View, Question) []Check
	checkRefused func(Question) Check

	// Texts of the steps.
	drainNote      func(owned int) string
	handOverStatus func(owned int, leads bool) string
	peersAckedNote string
	ownersBackNote string
	oldIncarnation string // format: the incarnation, the node's state
	undrainFailed  string // format: the error
}

// traitsOf returns the traits of a kind of cluster.
func traitsOf(kind string) traits {
	if kind == KindGeneric {
		return genericTraits()
	}
	return tidalTraits()
}

func (p *Plan) traits() traits { return traitsOf(p.Kind) }

func tidalTraits() traits {
	return traits{
		claimsExpire:   true,
		countsRequests: true,
		checks:         tidalChecks,
		checkRefused:   checkRefused,
		drainNote:      func(owned int) string { return "it owns " + quantity(owned, "table") },
		handOverStatus: func(owned int, leads bool) string {
			return fmt.Sprintf("it owns %s, and leads the metadata: %t", quantity(owned, "table"), leads)
		},
		oldIncarnation: "its peers still see incarnation %s, %s",
		undrainFailed:  "its claim could not be released, and will expire: %v",
	}
}

func genericTraits() traits {
	return traits{
		checks:       genericChecks,
		checkRefused: checkCanary,
		drainNote:    func(int) string { return "" },
		handOverStatus: func(int, bool) string {
			return "its drain is done, but it still leads, or its leader probe gets no answer"
		},
		peersAckedNote: "not checked: requests still routed to the node",
		ownersBackNote: "not checked: the return of its leadership",
		oldIncarnation: "its incarnation is still %s, %s",
		undrainFailed:  "it could not be undrained, and stays drained: %v",
	}
}

// quantity returns a number with its noun: "1 table", "2 tables".
func quantity[N int | uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
