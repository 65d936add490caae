package system

import (
	"errors"
	"fmt"
)

// RefusalError is the answer no: tidal has seen why a stop would do harm.
type RefusalError struct {
	Reason string
	Hint   string // the way on for the operator
	// MayPass is set if a healthy cluster can be in this state for a while, as during an election.
	MayPass bool
}

// Error implements error.
func (e *RefusalError) Error() string { return e.Reason }

// Refuse returns a *RefusalError.
func Refuse(reason, hint string) error { return &RefusalError{Reason: reason, Hint: hint} }

// RefuseForNow returns a *RefusalError with MayPass.
func RefuseForNow(reason, hint string) error {
	return &RefusalError{Reason: reason, Hint: hint, MayPass: true}
}

// UnknownError says that tidal could not read something. Where the operator can mend that, for
// example with a password, the text also says how.
type UnknownError struct{ Reason string }

// Error implements error.
func (e *UnknownError) Error() string { return e.Reason }

// Unknownf returns an *UnknownError.
func Unknownf(format string, args ...any) error {
	return &UnknownError{Reason: fmt.Sprintf(format, args...)}
}

// UnsupportedError says that a node answers, but runs in a mode that the profile cannot judge.
type UnsupportedError struct{ Reason string }

// Error implements error.
func (e *UnsupportedError) Error() string { return e.Reason }

// IsUnknown reports whether err is an *UnknownError.
func IsUnknown(err error) bool {
	_, isUnknown := errors.AsType[*UnknownError](err)
	return isUnknown
}

// CanaryFindsLosses ends the description of a canary that writes.
const CanaryFindsLosses = ". The roll fails if one of its writes is lost"

// SkipHint is the way on if a node of the recipe is away, and so blocks the stop of others.
func SkipHint(node string) string {
	return fmt.Sprintf("bring it back, roll it alone with --only %[1]s, or leave it out with --skip %[1]s, "+
		"which leaves the cluster with one copy less during the roll", node)
}
