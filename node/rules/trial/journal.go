package trial

import (
	"cmp"
	"encoding/json"
)

// The functions of this file read single members of the JSON that package roll writes to the
// journal. The cluster stores any JSON there, so a text of another shape asks for nothing.

// Requested returns the terms in a node's record of a roll. Without any, an order installs its binary at once.
func Requested(nodeRecord []byte) Terms {
	var record struct {
		Trial Terms `json:"trial"`
	}
	if json.Unmarshal(nodeRecord, &record) != nil || record.Trial.Patience <= 0 {
		return Terms{}
	}
	return record.Trial
}

// Incarnation returns the incarnation as which a node has begun its trial, or "" if its record asks
// for no trial, or the roll has not seen the node return.
func Incarnation(nodeRecord []byte) string {
	var record struct {
		After string `json:"after"`
	}
	if Requested(nodeRecord) == (Terms{}) || json.Unmarshal(nodeRecord, &record) != nil {
		return ""
	}
	return record.After
}

// reportFields holds the members of a roll's report that concern trials.
type reportFields struct {
	GoesBack      bool   `json:"goes_back"`
	Failed        bool   `json:"failed"`
	FailedNode    string `json:"failed_node"`
	HasLostWrites bool   `json:"paused_for_lost_writes"`
}

func readReport(text []byte) reportFields {
	var report reportFields
	if json.Unmarshal(text, &report) != nil {
		return reportFields{}
	}
	return report
}

// Withheld reports whether a roll with this report has ended without confirming the trials,
// because the operator is going back or the binary has failed.
func Withheld(report []byte) bool { return readReport(report).GoesBack }

// Rejected reports whether a roll with this report has withheld the confirmation after a failure.
// No later roll confirms such a trial.
func Rejected(report []byte) bool {
	end := readReport(report)
	return end.GoesBack && end.Failed
}

// FailedNode returns the restarted node at which a roll with this report has failed, or "".
func FailedNode(report []byte) string { return readReport(report).FailedNode }

// FailedToReturn reports whether a roll has failed because the node did not come back or stay up.
// state is the node's state in the journal. A failure in the state "settled" is that of a hook.
func FailedToReturn(report []byte, node, state string) bool {
	return FailedNode(report) == node && state != "settled"
}

// planFields holds the members of a roll's plan that concern trials.
type planFields struct {
	Options struct {
		Binary  string `json:"binary"`
		Undoes  uint64 `json:"undoes"`
		Targets map[string]struct {
			Binary string `json:"binary"`
		} `json:"targets"`
	} `json:"options"`
	Nodes []struct {
		Node   string `json:"node"`
		Binary string `json:"binary"`
		Skip   string `json:"skip"`
	} `json:"nodes"`
}

func readPlan(text []byte) planFields {
	var plan planFields
	if json.Unmarshal(text, &plan) != nil {
		return planFields{}
	}
	return plan
}

// IsRollback reports whether a plan undoes an upgrade.
func IsRollback(plan []byte) bool { return readPlan(plan).Options.Undoes != 0 }

// OnlyReinstalls reports whether a plan gives its nodes the binary that they run already, for
// example because somebody has replaced the file at their path. Such a roll has nothing to undo.
func OnlyReinstalls(plan []byte) bool {
	upgrade := readPlan(plan)
	for _, planned := range upgrade.Nodes {
		if planned.Skip == "" && planned.Binary != upgrade.Options.Binary {
			return false
		}
	}
	return upgrade.Options.Binary != ""
}

// RollbackTarget returns the SHA-256 of the binary that a plan takes a node back to. It returns
// "" if the plan is not a rollback, or skips the node.
func RollbackTarget(plan []byte, node string) string {
	rollback := readPlan(plan)
	if rollback.Options.Undoes == 0 {
		return ""
	}

	for _, planned := range rollback.Nodes {
		if planned.Node == node && planned.Skip == "" {
			return cmp.Or(rollback.Options.Targets[node].Binary, rollback.Options.Binary)
		}
	}
	return ""
}

// HasFoundHarm reports whether a roll with this report has paused because a restart has done harm: a node has failed after
// its stop, for example in its comparison, or the cluster has lost writes. Other pauses, such as that of a maintenance
// window, say nothing about the cluster.
func HasFoundHarm(report []byte) bool {
	end := readReport(report)
	return end.FailedNode != "" || end.HasLostWrites
}
