package profile

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"strings"

	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
)

// copiedPhrase is a part of a rule that an earlier release copied into the recipes of a profile. Releases up
// to 0.6.0 did so for every system.
type copiedPhrase struct {
	profile string
	text    string
}

// copiedPhrases returns one phrase of each version of the copied probe safe, and of the copied drain. A phrase lies
// within a line, names no host or port, and is too peculiar to be in a recipe by chance.
func copiedPhrases() []copiedPhrase {
	return []copiedPhrase{
		{systems.Etcd, `it is one of two voters, and the other has no quorum alone`},
		{systems.Etcd, `echo "$report" | grep ' is unhealthy' || echo "$report"`},
		{systems.Etcd, `[ "$(field MemberID)" = "$(field Leader)" ] || exit 0`},
		{systems.Etcd, `{etcdctl} --endpoints={url} move-leader "$PEER_ID"`},
		{systems.NATS, `has a peer that is offline or behind"; exit 1`},
		{systems.NATS, `error("JetStream's peer \($behind[0]) is offline or behind")`},
		{systems.Valkey, `it is a primary without a replica that is online`},
		{systems.Valkey, `{peer.node} is marked nofailover, and another replica is not`},
		{systems.Patroni, `Patroni is paused, and would not restart PostgreSQL`},
		{systems.Patroni, `${PATRONI_AUTH:+--user "$PATRONI_AUTH"} {url}/switchover`},
	}
}

// CopiedProfile returns the profile whose rules an earlier release copied into a recipe. It returns "" for a recipe
// that was written by hand, or that uses the built-in rules.
func CopiedProfile(settings *recipe.Settings) string {
	if settings.Profile != "" {
		return ""
	}

	// A rule is a string, a list or a table. Printing it gives all texts that it contains.
	rules := fmt.Sprint(settings.Safe, settings.Drain)
	for _, phrase := range copiedPhrases() {
		if strings.Contains(rules, phrase.text) {
			return phrase.profile
		}
	}
	return ""
}

// PresetInRestart returns the name of a preset that stands in the place of a recipe's restart command, or "". Release
// 0.5.0 wrote that for --command patch-ssh.
func PresetInRestart(settings *recipe.Settings) string {
	if restart, _ := settings.Restart.(string); restart == plans.PresetPatch || restart == plans.PresetReboot {
		return restart
	}
	return ""
}

// CheckConverted refuses a recipe that an earlier release has written, and that must be converted before a roll. Its
// hint has the command that does so.
func CheckConverted(t contexts.Target) error {
	copiedProfile := CopiedProfile(&t.Settings)
	preset := PresetInRestart(&t.Settings)

	var reason error
	switch {
	case copiedProfile != "":
		reason = fmt.Errorf("the rules of cluster %s were copied from an earlier release, and can approve a stop that loses data or the quorum", t.Name)
	case preset != "":
		reason = fmt.Errorf("the restart of cluster %s is %s, which is a preset and no command", t.Name, preset)
	default:
		return nil
	}

	hint := fmt.Sprintf("give restart a command, and write command = %q into [clusters.%s.roll]", preset, t.Name)
	if profile := cmp.Or(copiedProfile, t.Profile); profile != "" {
		hint = fmt.Sprintf("`tidal context add %s --profile %s --force` converts the recipe", shelltext.Quote(t.Name), profile)
	}
	return fault.WithHint(fault.WithCode(fault.Refused, reason), hint)
}

// ConversionWarning returns the refusal of CheckConverted as a warning for the commands that only look, or "".
func ConversionWarning(t contexts.Target) string {
	err := CheckConverted(t)
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%v. A roll is refused: %s", err, contexts.HintOf(err))
}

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
