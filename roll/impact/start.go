package impact

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// startFailure is the answer of a node that is not known to start again with its files.
type startFailure struct {
	node string
	err  error
}

// CheckStart has each node run the check that precedes its restart in place, with its installed binary.
func CheckStart(ctx context.Context, t *store.Cluster, nodes []clusterview.Node, o plans.Options) checks.Check {
	var failures []startFailure
	var changes []string
	for _, n := range nodes {
		var binaries api.Programs
		if n.Live() {
			binaries, _ = t.Programs(ctx, n.ID) // a plaintext cluster lists no binaries
		}
		if err := checkInstalled(ctx, t, n, &binaries); err != nil {
			failures = append(failures, startFailure{node: n.ID, err: err})
		}
		if change := unrequestedChange(&binaries, o); change != "" {
			changes = append(changes, "node "+n.ID+" "+change)
		}
	}

	check := judgeStart(failures, o)
	if check.Level == checks.OK && len(changes) > 0 {
		check.Level = checks.Warn
		check.Detail = "a restart changes the binary: " + phrase.FirstFew(changes)
	}
	return check
}

// unrequestedChange describes how a node's next start would change its binary, or returns "". That
// may be an upgrade by a package, but also a downgrade by configuration management. It is no news
// if the roll names the release that it wants.
func unrequestedChange(binaries *api.Programs, o plans.Options) string {
	namesRelease := o.Binary != "" || o.Version != ""
	installed := binaries.Installed
	if namesRelease || installed == nil || installed.SHA256 == binaries.Running.SHA256 {
		return ""
	}
	return fmt.Sprintf("runs %s, and will start the installed %s", binaries.Running.Version, installed.Version)
}

// judgeStart blocks a restart after which a node would stay down, and warns if that is uncertain.
func judgeStart(failures []startFailure, o plans.Options) checks.Check {
	var blocking, uncertain []string
	for _, failure := range failures {
		if failure.blocks(o) {
			blocking = append(blocking, failure.String())
		} else {
			uncertain = append(uncertain, failure.String())
		}
	}
	switch {
	case len(blocking) > 0:
		return checks.Check{Name: checks.Config, Level: checks.Block, Detail: phrase.FirstFew(blocking), Hint: startHint(o.Driver)}
	case len(uncertain) > 0:
		return checks.Check{Name: checks.Config, Level: checks.Warn, Detail: "not every node is known to start: " + phrase.FirstFew(uncertain)}
	}
	return checks.Check{Name: checks.Config, Level: checks.OK, Detail: "every node can start with its files"}
}

// startHint names the way to make an intended change. The driver is "" outside a roll.
func startHint(driver string) string {
	const correct = "correct the node's files. If the change is intended, "
	switch driver {
	case "":
		return correct + "stop and start the node"
	case plans.DriverInPlace:
		return "correct the node's files, or replace its binary with `tidal roll --binary FILE`. If the change is intended, " +
			"roll with --driver exec or manual, and --allow-config-change"
	}
	return correct + "start a roll with --allow-config-change"
}

func (f startFailure) String() string { return fmt.Sprintf("node %s: %s", f.node, RefusalText(f.err)) }

// RefusalText returns the result of a failed check in one line.
func RefusalText(err error) string {
	text := err.Error()
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		text, _, _ = strings.Cut(refusal.Message, "\nhint: ") // the check has its own hint
	}
	return strings.Join(strings.Fields(text), " ")
}

// blocks reports whether the failure must stop a roll with these options.
func (f startFailure) blocks(o plans.Options) bool {
	refusal, isRefusal := errors.AsType[*api.Error](f.err)
	if !isRefusal || refusal.Code != api.CodeCheckFailed {
		return false // The node could not be asked.
	}
	if o.Binary != "" {
		return false // The upload repeats the check with the new binary.
	}
	if o.AllowConfigChange || operatorMayChangeFiles(o) {
		return false
	}
	switch refusal.Cause {
	case api.CauseCheckTimeout:
		return false
	case api.CauseUnknownKey:
		installsVersion := o.Version != "" && o.Driver != plans.DriverInPlace
		laterReleaseMayKnowKey := installsVersion || o.Driver == plans.DriverKubernetes
		return !laterReleaseMayKnowKey
	default:
		return true
	}
}

// operatorMayChangeFiles reports whether the operator's own command, hook or hand acts before the
// node starts again. For example, a command may move the data to the path that the new file names.
func operatorMayChangeFiles(o plans.Options) bool {
	hasOwnCommand := o.Driver == plans.DriverExec && o.Preset == ""
	return hasOwnCommand || o.Driver == plans.DriverManual || o.HookBefore != ""
}

// checkInstalled returns an error unless a node's installed binary passes the check.
func checkInstalled(ctx context.Context, t *store.Cluster, n clusterview.Node, list *api.Programs) error {
	if !n.Live() {
		return errors.New("it does not serve")
	}
	if list.Running.Path != "" && list.Installed == nil { // a supervisor may install it
		return errors.New("it has no binary at " + list.Running.Path)
	}
	_, err := t.Client.CheckProgram(ctx, n.Address, "")
	return err
}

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
