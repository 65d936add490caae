package peer

import (
	"errors"

	"tidal/node/api"
)

// FailureText says why a call to a node has failed, in words that a client may see.
func FailureText(err error) string {
	switch e, ok := errors.AsType[*api.Error](err); {
	case ok:
		return e.Message
	case errors.Is(err, ErrUnreachable):
		return "it cannot be reached"
	}
	return "it did not answer in time"
}
