package checks

// Several packages decide by the names of the checks whether a node may stop, and a misspelt string would compile. Plans
// and reports show the names, so a released one never changes. The reference of rolls describes each check.

// These checks concern every cluster.
const (
	View    = "view"
	Members = "members"
	Budget  = "budget"
	Refused = "refused"

	Changes   = "changes"
	Condition = "condition"
)

// These checks concern only a tidal cluster.
const (
	Claims      = "claims"
	MetaQuorum  = "meta-quorum"
	Links       = "links"
	Crashes     = "crashes"
	TableQuorum = "table-quorum"
	TableSingle = "table-single"
	Owners      = "owners"
	Moves       = "moves"
)

// These checks concern only another system.
const (
	Applications = "applications"
	Groups       = "groups"
	Handover     = "handover"
	Hold         = "hold"
	Route        = "route"
	Leader       = "leader"
	Login        = "login"
	Losses       = "losses"
	Quorum       = "quorum"
	Restart      = "restart"
	Safe         = "safe"
	Unchecked    = "unchecked"
	Unlisted     = "unlisted"
)

// These checks concern the way in which a roll restarts a node.
const (
	Binary       = "binary"
	Trial        = "trial"
	Config       = "config"
	KillTime     = "kill-time"
	Pods         = "pods"
	Unit         = "unit"
	Listeners    = "listeners"
	Mounts       = "mounts"
	Updates      = "updates"
	Hosts        = "hosts"
	SharedHosts  = "shared-hosts"
	OtherSystems = "other-systems"
)
