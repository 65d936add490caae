package monitor

import (
	"cmp"
	"fmt"
	"strings"

	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/systems"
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
	if restart, _ := settings.Restart.(string); restart == roll.PresetPatch || restart == roll.PresetReboot {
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
