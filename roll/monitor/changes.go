package monitor

import (
	"tidal/node/api"
	"tidal/node/rules/finding"
	"tidal/roll/pending"
)

// changeFindings shows what a restart would load. Both findings only warn, because an operator who has edited a file on
// purpose must not be paged for it, and a roll refuses a forgotten edit anyway.
func (r *Report) changeFindings() []api.Finding {
	var found pending.Summary
	for _, n := range r.Nodes {
		found.Add(n.Node, pending.Look{Changes: n.PendingChanges, Rewritten: n.RewrittenFiles})
	}

	var out []api.Finding
	if len(found.Changes) > 0 {
		command := pending.WithFlags([]string{"tidal", "roll", "--cluster", r.Name}, pending.NamesOf(found.Changes))
		text := "pending changes: " + pending.List(found.Changes) + ". `" + command + "` loads them"
		out = append(out, api.Finding{Kind: finding.ConfigChanged, Planned: true, Text: text})
	}
	if len(found.Rewritten) > 0 {
		out = append(out, api.Finding{Kind: kindUnknown, Planned: true, Text: pending.DescribeRewritten(found.Rewritten)})
	}
	return out
}
