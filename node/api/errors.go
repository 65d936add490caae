package api

import (
	"errors"
	"net/http"
	"time"

	"tidal/node/kit/fault"
)

// Code names a kind of failure. It is part of the API: codes are only ever added.
type Code string

// The codes. Docs list each with its meaning; a test compares the two.
const (
	CodeBadRequest       Code = "bad-request"
	CodeUnauthorized     Code = "unauthorized"
	CodeForbidden        Code = "forbidden"
	CodeNotFound         Code = "not-found"
	CodeRowNotFound      Code = "row-not-found"
	CodeTableNotFound    Code = "table-not-found"
	CodeMethodNotAllowed Code = "method-not-allowed"
	CodeTableExists      Code = "table-exists"
	CodeTooLarge         Code = "too-large"
	CodeIDReused         Code = "id-reused"
	CodeTooMany          Code = "too-many-requests"
	CodeConflict         Code = "conflict"
	CodeNotEnoughNodes   Code = "not-enough-nodes"
	CodeStaleOwner       Code = "stale-owner"
	CodeNoOwner          Code = "no-owner"
	CodeOwnerUnreachable Code = "owner-unreachable"
	CodeOutcomeUnknown   Code = "outcome-unknown"
	CodeBehind           Code = "behind"
	CodeNotReady         Code = "not-ready"
	CodeOtherCluster     Code = "other-cluster"
	CodeInternal         Code = "internal"

	CodePreconditionFailed Code = "precondition-failed"

	CodeDiskFull  Code = "disk-full"
	CodeTableFull Code = "table-full"

	CodeNodeNotFound Code = "node-not-found"
	CodeClaimed      Code = "claimed"
	CodeCheckFailed  Code = "check-failed"

	CodeRollNotFound Code = "roll-not-found"
	CodeRollLocked   Code = "roll-locked"
	CodeStaleEpoch   Code = "stale-epoch"
	CodeWrongDisk    Code = "wrong-disk"

	CodeNoHistory      Code = "no-history"
	CodeCompacted      Code = "compacted"
	CodeFutureRevision Code = "future-revision"
	CodeLeaseNotFound  Code = "lease-not-found"
	CodeLeaseExists    Code = "lease-exists"
)

// Outcome is the effect of a failed request. The router uses it to decide on a retry.
type Outcome uint8

// The outcomes.
const (
	OutcomeNone    Outcome = iota // no effect; the request may be retried
	OutcomeDone                   // final result; a retry changes nothing
	OutcomeUnknown                // possibly applied; retry only with the same request id
)

// Kind is the meaning of a Code for HTTP and the router.
type Kind struct {
	Code    Code
	Status  int
	Outcome Outcome
	Route   bool // routing error: sets Tidal-Route-Error and counts as a refusal in the metrics
}

// Kinds returns every code with its meaning.
func Kinds() []Kind {
	return []Kind{
		{CodeBadRequest, http.StatusBadRequest, OutcomeDone, false},
		{CodeUnauthorized, http.StatusUnauthorized, OutcomeDone, false},
		{CodeForbidden, http.StatusForbidden, OutcomeDone, false},
		{CodeNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeRowNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeTableNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeMethodNotAllowed, http.StatusMethodNotAllowed, OutcomeDone, false},
		{CodeTableExists, http.StatusConflict, OutcomeDone, false},
		{CodeTooLarge, http.StatusRequestEntityTooLarge, OutcomeDone, false},
		{CodeIDReused, http.StatusUnprocessableEntity, OutcomeDone, false},
		{CodeTooMany, http.StatusTooManyRequests, OutcomeNone, false},
		{CodeConflict, http.StatusConflict, OutcomeDone, false},
		{CodeNotEnoughNodes, http.StatusConflict, OutcomeDone, false},
		{CodeStaleOwner, http.StatusConflict, OutcomeNone, true},
		{CodeNoOwner, http.StatusServiceUnavailable, OutcomeNone, true},
		{CodeOwnerUnreachable, http.StatusServiceUnavailable, OutcomeNone, true},
		{CodeOutcomeUnknown, http.StatusBadGateway, OutcomeUnknown, true},
		{CodeBehind, http.StatusServiceUnavailable, OutcomeNone, true},
		{CodeNotReady, http.StatusServiceUnavailable, OutcomeNone, false},
		{CodeOtherCluster, http.StatusMisdirectedRequest, OutcomeNone, false},
		{CodeInternal, http.StatusInternalServerError, OutcomeUnknown, false},
		{CodePreconditionFailed, http.StatusPreconditionFailed, OutcomeDone, false},
		{CodeDiskFull, http.StatusInsufficientStorage, OutcomeNone, false},
		{CodeTableFull, http.StatusInsufficientStorage, OutcomeNone, false},
		{CodeNodeNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeClaimed, http.StatusConflict, OutcomeDone, false},
		{CodeCheckFailed, http.StatusConflict, OutcomeDone, false},
		{CodeRollNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeRollLocked, http.StatusConflict, OutcomeDone, false},
		{CodeStaleEpoch, http.StatusConflict, OutcomeDone, false},
		{CodeWrongDisk, http.StatusServiceUnavailable, OutcomeNone, false},
		{CodeNoHistory, http.StatusConflict, OutcomeDone, false},
		{CodeCompacted, http.StatusGone, OutcomeDone, false},
		{CodeFutureRevision, http.StatusBadRequest, OutcomeDone, false},
		{CodeLeaseNotFound, http.StatusNotFound, OutcomeDone, false},
		{CodeLeaseExists, http.StatusConflict, OutcomeDone, false},
	}
}

// KindOf returns the meaning of a code. An unknown code is treated as an internal error.
func KindOf(c Code) Kind {
	for _, k := range Kinds() {
		if k.Code == c {
			return k
		}
	}
	return Kind{Code: c, Status: http.StatusInternalServerError, Outcome: OutcomeUnknown}
}

// Error is the API's error type, between nodes and to clients. Message and Hint are shown to
// clients, so they must not contain internal causes.
type Error struct {
	Code       Code
	Message    string
	Hint       string        // suggested next step
	RetryAfter time.Duration // suggested delay before a retry; 0: none
	Owner      string        // for stale-owner: the table's owner, if known
	// At is the row's current version for precondition-failed (zero if there is no row), and a
	// sufficiently recent position of the table for behind.
	At Position
	// Limited means that a limit of the table has refused the request, so the cluster is not at fault. Only nodes learn it.
	Limited bool
	// Cause tells apart errors that share a code. It is usually empty.
	Cause Cause
}

// NodesHint is the hint of CodeNodeNotFound, for callers of the HTTP API.
const NodesHint = "GET /v1/nodes lists them"

// NoNode returns the error for a node id that is not a member.
func NoNode(node string) *Error {
	return &Error{Code: CodeNodeNotFound, Message: "there is no node " + node + " in this cluster", Hint: NodesHint}
}

// Error returns the message, the code and the hint.
func (e *Error) Error() string {
	s := e.Message + " (" + string(e.Code) + ")"
	if e.Hint != "" {
		s += ": " + e.Hint
	}
	return s
}

// ExitCode is the status with which the command tidal exits after this error. It is 0 if the code implies none.
func (e *Error) ExitCode() fault.Code {
	switch e.Code {
	case CodeUnauthorized, CodeForbidden:
		return fault.Auth
	case CodeConflict, CodePreconditionFailed:
		return fault.Refused
	case CodeNotReady:
		return fault.NotReady
	default:
		return fault.OK
	}
}

// Outcome returns the effect of the failed request.
func (e *Error) Outcome() Outcome { return KindOf(e.Code).Outcome }

// AsError returns err as an *Error; another error becomes an internal one that
// does not show its cause.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Code: CodeInternal, Message: "the node met an unexpected error; its log has the cause"}
}

// CodeOf returns err's code, or "" if err is nil or not an *Error.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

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
