package trial

import "encoding/json"

// The functions of this file read single members of the JSON that package roll writes to the
// journal. The cluster stores any JSON there, so a text of another shape asks for nothing.

// Requested returns the terms in a node's record of a roll. The commands of releases up to 0.5.0
// write none, so their orders install a binary at once.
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

// Withheld reports whether a roll with this report has ended without confirming the trials,
// because the operator is going back.
func Withheld(report []byte) bool {
	var end struct {
		GoesBack bool `json:"goes_back"`
	}
	return json.Unmarshal(report, &end) == nil && end.GoesBack
}

// RollbackTarget returns the SHA-256 of the binary that a plan takes a node back to. It returns
// "" if the plan is not a rollback, or skips the node.
func RollbackTarget(plan []byte, node string) string {
	var rollback struct {
		Options struct {
			Binary string `json:"binary"`
			Undoes uint64 `json:"undoes"`
		} `json:"options"`
		Nodes []struct {
			Node string `json:"node"`
			Skip string `json:"skip"`
		} `json:"nodes"`
	}
	if json.Unmarshal(plan, &rollback) != nil || rollback.Options.Undoes == 0 {
		return ""
	}
	for _, planned := range rollback.Nodes {
		if planned.Node == node && planned.Skip == "" {
			return rollback.Options.Binary
		}
	}
	return ""
}
