package pki

import (
	"errors"
	"fmt"

	"tidal/node/kit/fault"
)

// Error is a failure that the user can mend. Its code is fault.Usage for an invalid request, fault.Config for a file that
// cannot be read, written or parsed, fault.Refused if a file that may be in use would be replaced, and fault.Locked if
// another process has locked the directory.
type Error struct {
	Code    fault.Code
	Message string // the failure and its reason
	Hint    string // the remedy; may be empty
	Err     error  // the cause, already part of Message; may be nil
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// ExitCode implements fault.Coded.
func (e *Error) ExitCode() fault.Code { return e.Code }

// Advice implements fault.Advised.
func (e *Error) Advice() string { return e.Hint }

// ErrNoCertificate is returned by PeerNode and ClientRole when the peer presented no verified
// certificate.
var ErrNoCertificate = errors.New("no verified client certificate")

// ErrNoIdentity is wrapped by the error about a certificate that was not made for tidal. Its text follows the
// certificate's name.
var ErrNoIdentity = errors.New("names no tidal identity")

func usage(hint, format string, args ...any) *Error {
	return &Error{Code: fault.Usage, Message: fmt.Sprintf(format, args...), Hint: hint}
}

func badFile(path, hint, format string, args ...any) *Error {
	cause := fmt.Errorf(format, args...)
	return &Error{Code: fault.Config, Message: path + ": " + cause.Error(), Hint: hint, Err: cause}
}

func fileError(path string, err error) *Error {
	return &Error{Code: fault.Config, Message: path + ": " + reason(err), Err: err}
}

func refusal(hint, format string, args ...any) *Error {
	return &Error{Code: fault.Refused, Message: fmt.Sprintf(format, args...), Hint: hint}
}
