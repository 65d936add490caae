package recipe

import (
	"strings"
	"testing"
)

// Only the shell's ${node} stays, and a text without braces is kept.
func FuzzFillLeavesNoKnownPlaceholder(f *testing.F) {
	for _, seed := range []string{"{node}", "%{x} ${node} {{y}}", "{{{node}}}", "{peer.node}{", "a"} {
		f.Add(seed)
	}
	vars := map[string]string{"node": "N", "peer.node": "P"}
	f.Fuzz(func(t *testing.T, text string) {
		got := fill(text, vars)
		if want := strings.Count(text, "${node}"); strings.Count(got, "{node}") != want || (!strings.Contains(text, "{") && got != text) {
			t.Errorf("%q gives %q", text, got)
		}
	})
}
