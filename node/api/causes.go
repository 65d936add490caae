package api

// Cause tells apart errors that share a Code. A documented code cannot be split without breaking the
// programs that test for it, and the wording of a message may change, so programs read the cause.
// Most errors have none.
type Cause string

// These are the causes of CodeCheckFailed.
const (
	// CauseCannotStart means that the binary refuses to start with the node's files.
	CauseCannotStart Cause = "cannot-start"
	// CauseUnknownKey means that the node's file has a key that a later release may know.
	CauseUnknownKey Cause = "unknown-key"
	// CauseConfigMismatch means that the file does not fit the running node, such as another node.data.
	CauseConfigMismatch Cause = "config-mismatch"
	// CauseCheckTimeout means that the check did not finish in time, so its result is unknown.
	CauseCheckTimeout Cause = "check-timeout"
)
