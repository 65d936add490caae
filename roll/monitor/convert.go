package monitor

import (
	"fmt"
	"maps"
	"regexp"
	"strings"

	"tidal/roll/contexts"
	"tidal/roll/systems"
)

// Conversion returns the edit that replaces the copied rules of a recipe with the built-in ones. profile must be the
// result of CopiedProfile for that recipe.
func Conversion(former contexts.ClusterContext, profile string) *contexts.RecipeEdit {
	edit := &contexts.RecipeEdit{Result: former.Settings}
	edit.Result.Values = maps.Clone(former.Values)

	edit.Result.Profile = profile
	edit.AddedKeys = append(edit.AddedKeys, contexts.AddedKey{After: "kind", Name: "profile", Value: profile})

	keepValkeyUser(edit)
	removeRules(edit)
	removeValkeyReload(edit)
	removeGeneratedQuorum(edit)
	removeCanaryCommand(edit)
	removeUnusedHelpers(edit, former.Roll)
	return edit
}

// removeRules removes the probes and commands that a built-in profile supplies.
func removeRules(edit *contexts.RecipeEdit) {
	settings := &edit.Result
	type rule struct {
		key   string
		value *any
	}
	rules := []rule{
		{"ready", &settings.Ready},
		{"incarnation", &settings.Incarnation},
		{"version", &settings.Version},
		{"leader", &settings.Leader},
		{"lag", &settings.Lag},
		{"safe", &settings.Safe},
	}
	if settings.Profile == systems.Valkey {
		rules = append(rules, rule{"group", &settings.Group})
	}

	// A drain that ends the process is no rule, but the way to stop a node, such as lame duck mode.
	if !settings.DrainStops {
		rules = append(rules, rule{"drain", &settings.Drain}, rule{"drained", &settings.Drained})
	}

	for _, rule := range rules {
		if *rule.value != nil {
			*rule.value = nil
			edit.RemovedKeys = append(edit.RemovedKeys, rule.key)
		}
	}
}

// keepValkeyUser turns a user that the operator has added to the command line of valkey-cli into the value user.
func keepValkeyUser(edit *contexts.RecipeEdit) {
	values := edit.Result.Values
	commandLines := fmt.Sprint(values["valkey_cli"], " ", values["cli"])
	found := regexp.MustCompile(`--user +"?([\w.@-]+)`).FindStringSubmatch(commandLines)
	_, hasUser := values["user"]
	if edit.Result.Profile != systems.Valkey || found == nil || hasUser {
		return
	}

	values["user"] = found[1]
	edit.AddedKeys = append(edit.AddedKeys, contexts.AddedKey{After: "values.port", Name: "user", Value: found[1]})
}

// removeValkeyReload removes the generated reload of certificates, which needs valkey-cli. The profile does the same.
func removeValkeyReload(edit *contexts.RecipeEdit) {
	if edit.Result.TLS == nil || !strings.Contains(fmt.Sprint(edit.Result.TLS.Reload), "{cli} config set tls-cert-file") {
		return
	}

	certificates := *edit.Result.TLS
	certificates.Reload = nil
	edit.Result.TLS = &certificates
	edit.RemovedKeys = append(edit.RemovedKeys, "tls.reload")
}

// removeGeneratedQuorum removes the quorum that the recipes had: all nodes but one for Patroni, and 1 for Valkey.
// Any other quorum is the operator's choice.
func removeGeneratedQuorum(edit *contexts.RecipeEdit) {
	settings := &edit.Result
	isAllNodesButOne := settings.Quorum > 0 && settings.Quorum == len(settings.Nodes)-1
	isOfPatroni := settings.Profile == systems.Patroni && isAllNodesButOne
	isOfValkey := settings.Profile == systems.Valkey && settings.Quorum == 1
	if isOfPatroni || isOfValkey {
		settings.Quorum = 0
		edit.RemovedKeys = append(edit.RemovedKeys, "quorum")
	}
}

// removeCanaryCommand removes the canary's command, and keeps its timings.
func removeCanaryCommand(edit *contexts.RecipeEdit) {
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
func removeUnusedHelpers(edit *contexts.RecipeEdit, rollDefaults contexts.RollDefaults) {
	settings := &edit.Result

	// A helper comes before those that it uses: leads before curl, and cli before valkey_cli.
	for _, helper := range []string{"etcdctl", "unset", "leads", "curl", "nats", "cli", "valkey_cli"} {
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
