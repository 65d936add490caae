package recipe

import (
	"fmt"
	"maps"
	"strings"

	"tidal/cmd/tidal/internal/shell"
)

// Conversion returns the edit that replaces the copied rules of a recipe with the built-in ones. profile must be the
// result of CopiedProfile for that recipe.
func Conversion(former shell.ClusterContext, profile string) *shell.RecipeEdit {
	edit := &shell.RecipeEdit{Result: former.Settings}
	edit.Result.Values = maps.Clone(former.Values)

	edit.Result.Profile = profile
	edit.AddedKeys = append(edit.AddedKeys, shell.AddedKey{After: "kind", Name: "profile", Value: profile})

	removeRules(edit)
	removeGeneratedQuorum(edit)
	removeCanaryCommand(edit)
	removeUnusedHelpers(edit, former.Roll)
	return edit
}

// removeRules removes the probes and commands that a built-in profile supplies.
func removeRules(edit *shell.RecipeEdit) {
	settings := &edit.Result
	rules := []struct {
		key   string
		value *any
	}{
		{"ready", &settings.Ready},
		{"incarnation", &settings.Incarnation},
		{"version", &settings.Version},
		{"leader", &settings.Leader},
		{"lag", &settings.Lag},
		{"safe", &settings.Safe},
		{"drain", &settings.Drain},
		{"drained", &settings.Drained},
	}
	for _, rule := range rules {
		if *rule.value != nil {
			*rule.value = nil
			edit.RemovedKeys = append(edit.RemovedKeys, rule.key)
		}
	}

	// This key describes the drain that was removed. A built-in drain never stops its node.
	if settings.DrainStops {
		settings.DrainStops = false
		edit.RemovedKeys = append(edit.RemovedKeys, "drain_stops")
	}
}

// removeGeneratedQuorum removes the quorum that the recipes for Patroni had: all nodes but one. Any other quorum is
// the operator's choice.
func removeGeneratedQuorum(edit *shell.RecipeEdit) {
	settings := &edit.Result
	isAllNodesButOne := settings.Quorum > 0 && settings.Quorum == len(settings.Nodes)-1
	if settings.Profile == profilePatroni && isAllNodesButOne {
		settings.Quorum = 0
		edit.RemovedKeys = append(edit.RemovedKeys, "quorum")
	}
}

// removeCanaryCommand removes the canary's command, and keeps its timings.
func removeCanaryCommand(edit *shell.RecipeEdit) {
	if edit.Result.Canary == nil || edit.Result.Canary.Command == nil {
		return
	}

	canary := *edit.Result.Canary
	canary.Command = nil
	edit.Result.Canary = &canary
	edit.RemovedKeys = append(edit.RemovedKeys, "canary.command")

	// The comment above the section describes that command.
	edit.StaleHeadings = append(edit.StaleHeadings, "canary")
}

// removeUnusedHelpers removes the values that only the copied rules needed. rollDefaults has the hooks, which may use
// them too.
func removeUnusedHelpers(edit *shell.RecipeEdit, rollDefaults shell.RollDefaults) {
	settings := &edit.Result

	// leads comes before curl, because it uses curl.
	for _, helper := range []string{"etcdctl", "unset", "leads", "curl"} {
		if _, exists := settings.Values[helper]; !exists {
			continue
		}

		// Printing a setting gives all texts that it contains, except those behind a pointer.
		remainingTexts := fmt.Sprint(*settings, settings.TLS, rollDefaults)
		isUsedForNode := strings.Contains(remainingTexts, "{"+helper+"}")
		isUsedForPeer := strings.Contains(remainingTexts, "{peer."+helper+"}")
		if isUsedForNode || isUsedForPeer {
			continue
		}

		delete(settings.Values, helper)
		edit.RemovedKeys = append(edit.RemovedKeys, "values."+helper)
	}
}
