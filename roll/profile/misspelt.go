package profile

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"tidal/node/config"
	"tidal/roll/contexts"
)

// MisspeltKeyWarnings returns a warning for each value, and each key of a node, that nothing uses and that resembles a
// usual one, such as prot. A recipe may have any key, so this is no error.
func MisspeltKeyWarnings(t contexts.Target) []string {
	// The canary and the table tls are pointers, whose content is printed only if they are passed directly.
	allSettings := fmt.Sprint(t.ClusterContext, t.Canary, t.TLS)

	var warnings []string
	warnIfMisspelt := func(key, what string, usualKeys []string) {
		endsPlaceholder := regexp.MustCompile(`\b` + regexp.QuoteMeta(key+"}")).MatchString(allSettings)
		isUsed := endsPlaceholder || strings.Contains(allSettings, "$"+key) || slices.Contains(usualKeys, key)

		if near := config.Nearest(key, usualKeys); near != "" && !isUsed {
			warnings = append(warnings, fmt.Sprintf("cluster %s: nothing uses %s; did you mean %s?", t.Name, what, near))
		}
	}

	keysOfAllNodes := slices.Concat([]string{"host", "port", "url", "unit", "user", "zone", "group", "member"}, ValueKeys(t.Profile))
	valueKeys := slices.Sorted(maps.Keys(t.Values))
	if t.Profile != "" {
		for _, key := range valueKeys {
			warnIfMisspelt(key, "the value "+key, slices.Concat(keysOfAllNodes, []string{"ssh", "monitor"}))
		}
	}

	for _, node := range slices.Sorted(maps.Keys(t.Nodes)) {
		for _, key := range slices.Sorted(maps.Keys(t.Nodes[node])) {
			warnIfMisspelt(key, "the key "+key+" of node "+node, slices.Concat(keysOfAllNodes, valueKeys))
		}
	}

	return warnings
}
