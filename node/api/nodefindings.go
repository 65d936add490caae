package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/rules/finding"
)

// findings returns what is wrong with one node, except for its certificates.
func (v *MemberView) findings() []Finding {
	if v.HoldsLostWrites || (v.Local != nil && v.Local.hasReason("lost-writes")) {
		return []Finding{v.lostWritesFinding()} // it explains the node's state
	}

	var out []Finding
	switch v.State {
	case MemberDown, MemberStale:
		out = append(out, Finding{Kind: finding.NodeDown, Severe: v.State == MemberDown, Text: fmt.Sprintf("node %s is %s: %s", v.Node, v.State, v.Why)})
	case MemberJoining, MemberNotReady:
		kind := finding.NotReady
		// A status lists only the refusals in which its own node takes part.
		if v.Local != nil && v.Local.hasReason("refused") {
			kind = finding.NodeRefused
		}
		out = append(out, Finding{Kind: kind, Text: "node " + v.Node + " is not ready: " + v.Why})
	case MemberDraining:
		out = append(out, advice(finding.Drain, "node %s drains: %s", v.Node, v.Why))
	case MemberServing:
	}
	if v.Local != nil {
		out = slices.Concat(out, v.processFindings(), v.diskFindings(), v.configFindings())
	}
	return concerning(v.Node, out...)
}

// lostWritesFinding prefers the node's own words, because only the node knows the tables.
func (v *MemberView) lostWritesFinding() Finding {
	text := "the cluster has lost acknowledged writes, and node " + v.Node + " may hold the last copy: " + LostWritesHint
	if strings.HasSuffix(v.Why, LostWritesHint) { // A node sends this reason as a text, without a code.
		text = v.Why
	}
	return Finding{Kind: finding.NodeRefused, Severe: true, Node: v.Node, Text: text}
}

func (v *MemberView) processFindings() []Finding {
	var out []Finding
	if v.Local.CrashesRepeatedly() {
		text := fmt.Sprintf("node %s has crashed %d times in the last %s: its log has the cause", v.Node, v.Local.Crashes, duration.Roughly(CrashWindow))
		out = append(out, Finding{Kind: finding.Crashes, Text: text})
	}
	if n := v.Local.RecentRefusals; n > 0 {
		out = append(out, advice(finding.RequestsRefused, "node %s has refused %d of its requests in the last seconds: `tidal clients` shows why", v.Node, n))
	}
	return out
}

func (v *MemberView) diskFindings() []Finding {
	var out []Finding
	if free, low, _ := v.FreeSpace(); low {
		text := fmt.Sprintf("the disk of node %s has %.0f %% free", v.Node, 100*free)
		out = append(out, Finding{Kind: finding.DiskLow, Severe: free < lowSpace/2, Text: text})
	}
	if l := v.Local; l.Space != nil && len(l.WaitingSnapshots) > 0 {
		out = append(out, Finding{Kind: finding.DiskLow, Text: "node " + v.Node + " " + l.Space.shortage(l.WaitingSnapshots)})
	}
	return out
}

func (v *MemberView) configFindings() []Finding {
	switch l := v.Local; {
	case l.ConfigProblem != "":
		return []Finding{{Kind: finding.ConfigUnusable, Text: "node " + v.Node + " cannot restart with its configuration file: " + l.ConfigProblem}}
	case len(l.ConfigChanged) > 0:
		return []Finding{advice(finding.ConfigChanged, "the file of node %s differs from its running configuration in %s: `tidal roll --change %s` loads what is pending",
			v.Node, strings.Join(l.ConfigChanged, ", "), strings.Join(l.ConfigChanged, " --change "))}
	}
	return nil
}

// shortage describes the snapshots that wait for space.
func (s *Space) shortage(waiting []WaitingSnapshot) string {
	var names []string
	for _, w := range waiting[:min(len(waiting), NamedTables)] {
		names = append(names, w.Table)
	}
	return fmt.Sprintf("has no disk space to copy %s: a snapshot needs %d MiB, and %d MiB are free above the reserve",
		nameTables(len(waiting), names), waiting[0].Bytes>>20, (s.Available-min(s.Available, s.Reserve))>>20)
}

// CrashWindow is the time for which a crash counts in LocalStatus.Crashes. It is twice the longest
// pause that Kubernetes makes between the starts of a crashing container.
const CrashWindow = 10 * time.Minute

// CrashesRepeatedly reports whether the node is likely to crash again. One crash is no sign of that,
// because every power cut causes one.
func (s *LocalStatus) CrashesRepeatedly() bool { return s.Crashes >= 2 }
