package api

import (
	"fmt"
	"slices"

	"tidal/node/rules/finding"
)

// binaryFindings reports the nodes whose next start would fail, or would run another binary.
func (o *Overview) binaryFindings() []Finding {
	var out []Finding
	for i := range o.Members {
		member := &o.Members[i]
		if member.Local != nil && member.Local.NextStart != nil {
			out = append(out, concerning(member.Node, o.nextStartFindings(member)...)...)
		}
	}
	return out
}

func (o *Overview) nextStartFindings(member *MemberView) []Finding {
	local := member.Local
	next := local.NextStart
	// A problem of the configuration alone has a finding of its own.
	binaryFails := next.Problem != "" && next.Problem != local.ConfigProblem
	changeIsIntended := local.OnTrial || o.rolling()

	switch {
	case binaryFails:
		text := fmt.Sprintf("node %s may not start again, because its installed binary %s fails its check: %s", member.Node, next.Path, next.Problem)
		return []Finding{{Kind: finding.BinaryUnusable, Text: text}}
	case changeIsIntended:
		return nil
	case next.Pending:
		return []Finding{advice(finding.BinaryChanged, "it is unknown whether node %s can start again: it is still checking its installed binary", member.Node)}
	case next.Differs:
		return []Finding{advice(finding.BinaryChanged, "node %s runs %s, but its next start runs another binary: %s is installed at %s",
			member.Node, local.Version, next.Version, next.Path)}
	}
	return nil
}

// postponeFinalize rewords the advice to finalize an upgrade while another finding stands in its
// way, because the command would be refused.
func postponeFinalize(all []Finding) {
	obstacle := slices.IndexFunc(all, func(f Finding) bool { return finding.HoldsUpFinalize(f.Kind) })
	if obstacle < 0 {
		return
	}
	for i := range all {
		if all[i].Kind == finding.Finalize {
			all[i].Text = "the upgrade is not finalized, and node " + all[obstacle].Node + " needs attention first"
		}
	}
}
