package impact

import (
	"context"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/rules/quorum"
)

// ExplainRefusedReplacement adds a hint to a replacement that found no quorum, or whose node still runs.
func ExplainRefusedReplacement(ctx context.Context, cl *client.Client, node string, err error) error {
	switch api.CodeOf(err) {
	case api.CodeConflict:
		// Every refusal has this code, so the status must show the cause.
		status, _ := cl.Status(ctx) // without it, the refusal stands without a hint
		return explainConflict(&status, node, err)
	case api.CodeNotReady, api.CodeOutcomeUnknown, api.CodeWrongDisk:
		return fault.WithHint(err, "keep all data directories, and start the nodes that can run; "+api.MajorityLostHint)
	default:
		return err
	}
}

func explainConflict(status *api.Status, node string, err error) error {
	isRunningNode := func(m api.Member) bool { return m.Node == node && m.Live && !m.Leaving }
	switch {
	case api.AsError(err).Hint != "":
		return err
	case slices.ContainsFunc(status.Members, isRunningNode):
		return fault.WithHint(err, "to give up its disk, stop node "+node+", wait until `tidal status` shows it as down, and run this again")
	case onlyTablesNeedDisk(status, node):
		return fault.WithHint(err, "if that disk is lost, save any surviving replica with `tidal backup create FILE --table NAME --allow-stale`; "+
			"then remove the table, replace the disk, and restore the table")
	default:
		return err
	}
}

// onlyTablesNeedDisk reports whether a node's disk could be replaced, were it not for a table that
// would never have a quorum again.
func onlyTablesNeedDisk(status *api.Status, node string) bool {
	withDisk := quorum.Nodes{}
	var metadata quorum.Group
	for _, m := range status.Members {
		if m.Node == node && (m.Live || m.Leaving) {
			return false
		}
		if !m.Disk.IsZero() {
			withDisk[m.Node] = nil
		}
		if m.Voter {
			metadata.Voters = append(metadata.Voters, m.Node)
		}
	}
	needsDisk := func(group quorum.Group) bool {
		return slices.Contains(group.Voters, node) && !withDisk.AfterStop(group, node).HasMajority()
	}
	return !needsDisk(metadata) && slices.ContainsFunc(status.Tables, func(t api.Table) bool {
		var group quorum.Group
		for _, r := range t.Replicas {
			if r.Voter {
				group.Voters = append(group.Voters, r.Node)
			}
		}
		return needsDisk(group)
	})
}
