package finding

// These are the kinds. A test fails if Kinds lacks one of them.
const (
	NodeDown         = "node-down"
	NotReady         = "not-ready"
	NodeRefused      = "node-refused"
	Crashes          = "crashes"
	Link             = "link"
	Lag              = "lag"
	DiskLow          = "disk-low"
	RequestsRefused  = "requests-refused"
	Drain            = "drain"
	NoLeader         = "no-leader"
	TableUnavailable = "table-unavailable"
	TableDegraded    = "table-degraded"
	TableClosed      = "table-closed"
	AtRisk           = "at-risk"
	DiskFull         = "disk-full"
	Limit            = "limit"
	OneReplica       = "one-replica"
	FarOwner         = "far-owner"
	MoveBlocked      = "move-blocked"
	Zone             = "zone"
	TwoZones         = "two-zones"
	RollPaused       = "roll-paused"
	RollAbandoned    = "roll-abandoned"
	Trial            = "trial"
	Finalize         = "finalize"
	ConfigChanged    = "config-changed"
	ConfigUnusable   = "config-unusable"
	BinaryChanged    = "binary-changed"
	BinaryUnusable   = "binary-unusable"
	NodeCert         = "node-cert"
	ClientCert       = "client-cert"
	ClientRefused    = "client-refused"
	CertFiles        = "cert-files"
	SharedKey        = "shared-key"
	Roots            = "roots"
	Renewal          = "renewal"
	Issuers          = "issuers"
	Rotation         = "rotation"
)

// Kinds returns all kinds.
func Kinds() []string {
	return []string{
		NodeDown, NotReady, NodeRefused, Crashes, Link, Lag, DiskLow, RequestsRefused, Drain,
		NoLeader, TableUnavailable, TableDegraded, TableClosed, AtRisk, DiskFull, Limit, OneReplica,
		FarOwner, MoveBlocked, Zone, TwoZones, RollPaused, RollAbandoned, Trial, Finalize,
		ConfigChanged, ConfigUnusable, NodeCert, ClientCert, CertFiles, SharedKey, Roots, Renewal,
		Issuers, Rotation, BinaryChanged, BinaryUnusable, ClientRefused,
	}
}

// IsProblem reports whether a finding also belongs in the field "problems" of a command's JSON.
// The manual lets scripts require that field to be empty, so it has no mere advice.
func IsProblem(kind string, planned bool) bool {
	switch kind {
	case Drain, Limit, TwoZones, Finalize, Rotation:
		return true
	}
	return !planned
}

// HoldsUpFinalize reports whether a finding of this kind leaves in doubt that its node would start
// at a higher feature level.
func HoldsUpFinalize(kind string) bool {
	switch kind {
	case NodeDown, Trial, ConfigUnusable, BinaryChanged, BinaryUnusable:
		return true
	}
	return false
}
