package system

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Effects describes what a stop would cost although nothing is damaged, because the cluster was set up
// that way. Waiting changes none of it, so the operator has to decide.
type Effects struct {
	// Warnings name what the operator should know. They need no consent.
	Warnings []string
	// Outages name what clients cannot use while the nodes are away.
	Outages []Harm
	// Losses name what the stop would erase.
	Losses []Harm
	// Unchecked names what tidal could not find out, and yet refuses no stop for. The plan shows each as unknown.
	Unchecked []Unchecked
	// Successor is the node that would take over from a leader. It is empty if there is no single one.
	Successor string
}

// Unchecked is a question about a stop that has no answer.
type Unchecked struct {
	// Question continues the words "not checked:", as in "whether the successor's disk is full". It names no node, because
	// the plan shows each question once.
	Question string
	// Why is the cause. If tidal lacks a right, it names that right.
	Why error
}

// Harm is an outage or a loss. Subject and Detail together form a sentence.
type Harm struct {
	// Subject names what is harmed, such as "stream ORDERS". It stays the same throughout a roll,
	// because it is what the operator accepts.
	Subject string
	// Detail says what would happen, such as "would lose its 100 messages".
	Detail string
	// Remedy tells the operator how to avoid the harm.
	Remedy string
	// Names lists the streams or tables that are harmed, as the operator names them to make them disposable. It is empty
	// if the harm is of another kind.
	Names []string
}

// IsCoveredBy reports whether the harm concerns nothing but the given streams or tables.
func (h Harm) IsCoveredBy(disposable []string) bool {
	isNeeded := func(name string) bool { return !slices.Contains(disposable, name) }
	return len(h.Names) > 0 && !slices.ContainsFunc(h.Names, isNeeded)
}

// String returns the sentence.
func (h Harm) String() string { return h.Subject + " " + h.Detail }

// IsTemporaryFolder reports whether a folder is one that Linux distributions usually empty when the machine boots, or
// that a unit with PrivateTmp loses at each stop. It is a guess, and AskAboutFolder knows better.
func IsTemporaryFolder(folder string) bool {
	isBelow := func(top string) bool { return strings.HasPrefix(path.Clean(folder)+"/", top) }
	return slices.ContainsFunc([]string{"/tmp/", "/var/tmp/", "/run/", "/var/run/", "/dev/shm/"}, isBelow)
}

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
