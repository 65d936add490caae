package apierr

import (
	"errors"
	"fmt"

	"tidal/node/api"
)

// Forbidden returns an error with the code forbidden.
func Forbidden(format string, args ...any) *api.Error {
	return &api.Error{Code: api.CodeForbidden, Message: fmt.Sprintf(format, args...)}
}

// Conflict returns an error with the code conflict.
func Conflict(format string, args ...any) *api.Error {
	return &api.Error{Code: api.CodeConflict, Message: fmt.Sprintf(format, args...)}
}

// BadRequest returns an error with the code bad-request.
func BadRequest(format string, args ...any) *api.Error {
	return &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}

// NotReady returns an error with the code not-ready.
func NotReady(format string, args ...any) *api.Error {
	return &api.Error{Code: api.CodeNotReady, Message: fmt.Sprintf(format, args...)}
}

// Message returns the message of the *api.Error in err, or else the text of err.
func Message(err error) string {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Message
	}
	return err.Error()
}

// NoTable returns the error for a table that does not exist.
func NoTable(name string) *api.Error {
	return &api.Error{
		Code: api.CodeTableNotFound, Message: "there is no table " + name,
		Hint: "GET /v1/tables lists the tables; wait for the restore of a lost table, and make a new one with PUT /v1/tables/" + name,
	}
}
