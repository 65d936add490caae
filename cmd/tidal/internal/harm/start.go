package harm

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/roll"
)

// CheckStart has each node run the check that precedes its restart in place, with its installed binary.
func CheckStart(ctx context.Context, t *roll.Tidal, nodes []roll.Node, o roll.Options) roll.Check {
	driverMayUpgrade := o.Driver == roll.DriverKubernetes || (o.Version != "" && o.Driver != roll.DriverInPlace)
	var wrong, unknown []string
	for _, n := range nodes {
		err := checkInstalled(ctx, t, n)
		if err == nil {
			continue
		}
		cause := err.Error()
		if refused, ok := errors.AsType[*api.Error](err); ok {
			cause, _, _ = strings.Cut(refused.Message, "\nhint: ") // the check has its own hint
		}
		text := fmt.Sprintf("node %s: %s", n.ID, strings.Join(strings.Fields(cause), " "))
		// Staging repeats the check with the uploaded binary, and a later release may know more keys.
		provisional := o.Binary != "" || (driverMayUpgrade && strings.Contains(text, "unknown key"))
		busy := strings.Contains(text, "did not finish in time") // released nodes give this cause no code of its own
		if api.CodeOf(err) == api.CodeCheckFailed && !provisional && !busy {
			wrong = append(wrong, text)
		} else {
			unknown = append(unknown, text)
		}
	}
	switch {
	case len(wrong) > 0:
		return roll.Check{
			Name: "config", Level: roll.Block, Detail: shell.FirstFew(wrong),
			Hint: "correct the node's files, or stop and start the node if the change is intended",
		}
	case len(unknown) > 0:
		return roll.Check{Name: "config", Level: roll.Warn, Detail: "not every node is known to start: " + shell.FirstFew(unknown)}
	}
	return roll.Check{Name: "config", Level: roll.OK, Detail: "every node can start with its files"}
}

// checkInstalled returns an error unless a node's installed binary passes the check.
func checkInstalled(ctx context.Context, t *roll.Tidal, n roll.Node) error {
	if !n.Live() {
		return errors.New("it does not serve")
	}
	list, _ := t.Programs(ctx, n.ID)                      // a plaintext cluster lists no binaries
	if list.Running.Path != "" && list.Installed == nil { // a supervisor may install it
		return errors.New("it has no binary at " + list.Running.Path)
	}
	_, err := t.Client.CheckProgram(ctx, n.Address, "")
	if api.CodeOf(err) != api.CodeBadRequest {
		return err
	}
	// Nodes up to 0.4.0 need the binary's hash, and judge only the file itself.
	if list.Installed != nil {
		if _, err = t.Client.CheckProgram(ctx, n.Address, list.Installed.SHA256); err != nil {
			return err
		}
	}
	return errors.New("its release does not compare its file with its data and addresses")
}
