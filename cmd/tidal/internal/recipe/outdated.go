package recipe

import (
	"fmt"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll/generic"
)

// Releases up to 0.6.0 copied their rules for these systems into each recipe.
const (
	profileEtcd    = "etcd"
	profileNATS    = "nats"
	profilePatroni = "patroni"
	profileValkey  = "valkey"
)

// copiedPhrase is a part of a rule that an earlier release copied into the recipes of a profile.
type copiedPhrase struct {
	profile string
	text    string
}

// copiedPhrases returns one phrase of each version of the copied probe safe, and of the copied drain. A phrase lies
// within a line, names no host or port, and is too peculiar to be in a recipe by chance.
func copiedPhrases() []copiedPhrase {
	return []copiedPhrase{
		{profileEtcd, `it is one of two voters, and the other has no quorum alone`},
		{profileEtcd, `echo "$report" | grep ' is unhealthy' || echo "$report"`},
		{profileEtcd, `[ "$(field MemberID)" = "$(field Leader)" ] || exit 0`},
		{profileEtcd, `{etcdctl} --endpoints={url} move-leader "$PEER_ID"`},
		{profileNATS, `has a peer that is offline or behind"; exit 1`},
		{profileNATS, `error("JetStream's peer \($behind[0]) is offline or behind")`},
		{profileValkey, `it is a primary without a replica that is online`},
		{profileValkey, `{peer.node} is marked nofailover, and another replica is not`},
		{profilePatroni, `Patroni is paused, and would not restart PostgreSQL`},
		{profilePatroni, `${PATRONI_AUTH:+--user "$PATRONI_AUTH"} {url}/switchover`},
	}
}

// CopiedProfile returns the profile whose rules an earlier release copied into a recipe. It returns "" for a recipe
// that was written by hand, or that uses the built-in rules.
func CopiedProfile(settings *generic.Settings) string {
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

// UnsafeCopyWarning returns a warning if an earlier release copied its rules into the target's
// recipe. The warning ends with the command that replaces them. For every other target it returns "".
func UnsafeCopyWarning(t shell.Target) string {
	profile := CopiedProfile(&t.Settings)
	if profile == "" {
		return ""
	}

	return fmt.Sprintf("the rules of cluster %s were copied from an earlier release and are known to be unsafe: "+
		"they can approve a stop that loses data or the quorum. Replace them with `tidal context add %s --profile %s --force`",
		t.Name, shell.Quote(t.Name), profile)
}
