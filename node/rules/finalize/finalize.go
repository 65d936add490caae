package finalize

import (
	"fmt"

	"tidal/node/api"
)

// Check returns a conflict unless the node with this status is known to start at the given level.
func Check(status *api.LocalStatus, level uint64) error {
	const installHint = "install the release that you want with `tidal roll --binary FILE`"
	next := status.NextStart
	refusal := &api.Error{Code: api.CodeConflict, Hint: installHint}

	switch {
	case status.OnTrial:
		refusal.Message = "is on trial: its next start would run its old binary"
	case next == nil:
		refusal.Message = "runs " + status.Version + ", which does not tell its peers which binary it would start next"
		refusal.Hint = "upgrade it to the release of the other nodes with `tidal roll --binary FILE`"
	case next.Pending:
		refusal.Message = "is still checking its installed binary"
		refusal.Hint = "try again in a few seconds"
	case next.Problem != "":
		refusal.Message = "may not start again: " + next.Problem
		refusal.Hint = "correct the node's files, or " + installHint
	case status.Certificates != nil && status.Certificates.Problem != "":
		refusal.Message = "may not start again with its certificate files: " + status.Certificates.Problem
		refusal.Hint = "correct those files"
	case !next.Levels.Speaks(level):
		refusal.Message = fmt.Sprintf("could not start again at level %d: its installed binary %s is release %s, which supports %s", level, next.Path, next.Version, next.Levels)
		refusal.Hint = "if a tool such as configuration management has put that file there, correct it first; then " + installHint
	default:
		return nil
	}

	refusal.Message = "node " + status.Node + " " + refusal.Message
	return refusal
}

// Unanswered returns the conflict for a member whose next start could not be learnt.
func Unanswered(node string, cause error) error {
	return &api.Error{
		Code:    api.CodeConflict,
		Message: fmt.Sprintf("it is unknown which binary node %s would start next: %v", node, cause),
		Hint: fmt.Sprintf("start the node if it is down. If it is gone for good, run `tidal node replace %s` and start an empty node under its id, "+
			"or remove it if the other nodes can hold its replicas", node),
	}
}
