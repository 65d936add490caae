package fault

import (
	"context"
	"errors"
	"fmt"
	"iter"
)

// Code is the exit status of the process. The numbers are part of the command line's contract;
// docs/reference/commands.md lists them and a test compares the two.
type Code int

// The exit codes.
const (
	OK          Code = 0
	Failed      Code = 1   // the command failed
	Usage       Code = 2   // the command line is wrong
	Config      Code = 3   // configuration or storage
	Unreachable Code = 4   // no node could be reached
	Auth        Code = 5   // certificates or permissions
	NotReady    Code = 6   // not ready in time
	Refused     Code = 7   // refused by a safety check
	Paused      Code = 8   // paused, to be resumed
	Locked      Code = 9   // someone else holds the lock
	Degraded    Code = 10  // the cluster works, with problems
	Aborted     Code = 11  // aborted and undone
	Internal    Code = 70  // a defect of tidal
	Interrupted Code = 130 // stopped by a signal
)

// Meaning pairs a code with the words that docs/reference/commands.md uses for it.
type Meaning struct {
	Code    Code
	Meaning string
}

// Meanings returns every code in order.
func Meanings() []Meaning {
	return []Meaning{
		{OK, "ok"},
		{Failed, "failed"},
		{Usage, "usage: the command line is wrong"},
		{Config, "configuration or storage"},
		{Unreachable, "cannot reach a node"},
		{Auth, "certificates or permissions"},
		{NotReady, "not ready in time"},
		{Refused, "refused by a safety check"},
		{Paused, "paused"},
		{Locked, "locked by someone else"},
		{Degraded, "degraded"},
		{Aborted, "aborted and undone"},
		{Internal, "internal error"},
		{Interrupted, "interrupted"},
	}
}

// Error attaches an exit code, a hint or both to an error.
type Error struct {
	Code Code   // OK: taken from Err
	Hint string // the way on for the user; "": taken from Err
	Err  error
}

// Error returns the text of the cause. The hint gets a line of its own when the error is printed.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// WithCode attaches an exit code to err. It returns nil for a nil err.
func WithCode(code Code, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Code: code, Err: err}
}

// WithHint attaches a line of advice to err. It returns nil for a nil err.
func WithHint(err error, hint string) error {
	if err == nil {
		return nil
	}
	return &Error{Hint: hint, Err: err}
}

// Mark returns an error with the text of err, which errors.Is also matches with kind.
func Mark(err, kind error) error { return markedError{err, kind} }

type markedError struct {
	error

	kind error
}

func (e markedError) Unwrap() []error { return []error{e.error, e.kind} }

// Usagef returns an error about the command line itself: exit 2.
func Usagef(format string, args ...any) error {
	return WithCode(Usage, fmt.Errorf(format, args...))
}

// Coded is an error whose type implies an exit code. The code OK leaves the decision to its causes.
type Coded interface {
	error
	ExitCode() Code
}

// Advised is an error whose type implies a hint.
type Advised interface {
	error
	Advice() string
}

// CodeOf returns the outermost exit code that is attached to err, or else the one that its type implies.
func CodeOf(err error) Code {
	if err == nil {
		return OK
	}

	for attached := range attachments(err) {
		if attached.Code != OK {
			return attached.Code
		}
	}

	if code := impliedCode(err); code != OK {
		return code
	}
	if errors.Is(err, context.Canceled) {
		return Interrupted
	}
	return Failed
}

// impliedCode searches err and its causes in the order of errors.As.
func impliedCode(err error) Code {
	if coded, ok := err.(Coded); ok && coded.ExitCode() != OK { //nolint:errorlint // The causes follow below.
		return coded.ExitCode()
	}

	switch wrapper := err.(type) { //nolint:errorlint // This is the walk through the causes.
	case interface{ Unwrap() error }:
		return impliedCode(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		// Any other cause, such as a refused certificate, says more than that a node was not reached.
		weakest := OK
		for _, cause := range wrapper.Unwrap() {
			code := impliedCode(cause)
			if code != OK && code != Unreachable {
				return code
			}
			weakest = max(weakest, code)
		}
		return weakest
	}
	return OK
}

// HintOf returns the outermost hint that is attached to err, or else the one that its type implies, or "".
func HintOf(err error) string {
	for attached := range attachments(err) {
		if attached.Hint != "" {
			return attached.Hint
		}
	}

	if advised, ok := errors.AsType[Advised](err); ok {
		return advised.Advice()
	}
	return ""
}

// attachments yields each Error in the chain of err, from the outside inwards.
func attachments(err error) iter.Seq[*Error] {
	return func(yield func(*Error) bool) {
		for {
			attached, ok := errors.AsType[*Error](err)
			if !ok || !yield(attached) {
				return
			}
			err = attached.Err
		}
	}
}
