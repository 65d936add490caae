package impact

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/client"
)

// NextStart has the node at an address check its installed binary now. Unlike the node's status, it
// waits for the result. An error means that the result is unknown.
func NextStart(ctx context.Context, cl *client.Client, address string) (api.NextStart, error) {
	list, _ := cl.Programs(ctx, address) // A plaintext cluster lists no binaries.
	installed, err := cl.CheckProgram(ctx, address, "")
	if CannotStart(err) {
		return api.NextStart{Path: list.Running.Path, Problem: RefusalText(err)}, nil
	}
	return api.NextStart{
		Path:    installed.Path,
		Version: installed.Version,
		Levels:  installed.Levels,
		Differs: list.Running.SHA256 != "" && list.Running.SHA256 != installed.SHA256,
	}, err
}

// CannotStart reports whether err is a node's verdict that a binary cannot start there. A check that
// did not finish is no verdict.
func CannotStart(err error) bool {
	refusal, isRefusal := errors.AsType[*api.Error](err)
	return isRefusal && refusal.Code == api.CodeCheckFailed && refusal.Cause != api.CauseCheckTimeout
}
