package valkey

import (
	"context"
	"slices"
	"strings"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file decides which of the missing facts of a node are no loss.

const commandCategory = "ACL CAT "

// Unexplained implements facts.Source.
func (c *cluster) Unexplained(ctx context.Context, id string, missing []facts.Missing) []facts.Missing {
	askedAt := time.Now()
	own, others := c.takeInventories(ctx, id)
	if !own.answers() {
		return missing
	}
	witnesses := witnessesOf(others)
	commandsIn := c.categoriesOf(ctx, own.Node)

	isExplained := func(lost facts.Missing) bool {
		switch {
		case lost.Kind == kindData:
			isAboutKeysOfPrimary := !own.isReplica() && strings.HasPrefix(lost.Name, factKeys)
			return own.hasKeptData(lost) || (isAboutKeysOfPrimary && c.canaryVouchesForFiles(ctx, own.node, askedAt))
		case lost.Kind == kindLinks:
			return !anyIsInTouchWith(others, strings.TrimPrefix(lost.Name, factLink))
		case c.history.WasRemovedEverywhere(lost.Fact, witnesses):
			return true
		case lost.Name == factMemoryLimit, lost.Name == factNoMemoryLimit:
			return !own.exceedsMemoryLimit() && own.info.number("evicted_keys") == 0
		case lost.Secret == "" && lost.Now != nil && lost.Now.Secret != "":
			// A resumed roll does not know the former password. It is back if another node has the same.
			return system.AnyWitnessHas(witnesses, *lost.Now)
		}
		return own.hasKeptPasswords(lost) || own.hasKeptRights(lost, commandsIn)
	}
	return slices.DeleteFunc(slices.Clone(missing), isExplained)
}

// hasKeptData reports whether applications may have caused a lower number of keys or functions.
func (v *inventory) hasKeptData(lost facts.Missing) bool {
	if v.isReplica() {
		return v.isReady() // It has what its primary has, also if it has moved to another shard.
	}

	if strings.HasPrefix(lost.Name, factFunctions) {
		return v.continuesHistory() || v.info.number("number_of_functions") > 0
	}

	// The count does not tell deleted keys from lost ones, so only a steep fall counts. The canary finds smaller losses.
	const fewKeys = 10
	goneKeys := lost.Level - facts.LevelOf(v.info.lastingKeyCount())
	return v.continuesHistory() || goneKeys < fewKeys || goneKeys <= lost.Level/2
}

// anyIsInTouchWith reports whether the member at an address still runs in the cluster. A node that has been reset knows
// only itself.
func anyIsInTouchWith(others []*inventory, address string) bool {
	isRunningMember := func(e entry) bool { return e.address() == address && e.isInTouch() }
	return slices.ContainsFunc(others, func(other *inventory) bool {
		return len(other.entries) > 1 && slices.ContainsFunc(other.entries, isRunningMember)
	})
}

// hasKeptPasswords reports whether a user has only got a further password.
func (v *inventory) hasKeptPasswords(lost facts.Missing) bool {
	name, isAboutPasswords := strings.CutPrefix(lost.Name, factPassword)
	if !isAboutPasswords || lost.Secret == "" {
		return false
	}

	present := v.user(name).passwordHashes
	isGone := func(hash string) bool { return !slices.Contains(present, hash) }
	return !slices.ContainsFunc(strings.Fields(lost.Secret), isGone)
}

// hasKeptRights reports whether the rules of a user have changed, and allow at least as much as before.
func (v *inventory) hasKeptRights(lost facts.Missing, commandsIn func(category string) []string) bool {
	userAndRules, isAboutRights := strings.CutPrefix(lost.Name, factRights)
	if !isAboutRights {
		return false
	}

	name, rules, _ := strings.Cut(userAndRules, ": ")
	return slices.ContainsFunc(v.user(name).selectors, func(present selector) bool {
		return present.covers(strings.Fields(rules), commandsIn)
	})
}

// user returns an empty user if the node has no enabled one of that name.
func (v *inventory) user(name string) aclUser {
	for _, user := range v.users.Value {
		if user.name == name && user.isEnabled {
			return user
		}
	}
	return aclUser{}
}

// categoriesOf returns a function that lists the commands of a category, and asks the node once for each. If the node
// refuses, the category counts as one command of its own, which only the same category or @all covers.
func (c *cluster) categoriesOf(ctx context.Context, listed system.Node) func(category string) []string {
	known := map[string][]string{}

	return func(category string) []string {
		if _, isKnown := known[category]; !isKnown {
			answer := c.queries.ask(ctx, listed, commandCategory+category)[0]
			known[category] = strings.Fields(answer.Value)
			if answer.Err != nil {
				known[category] = []string{"@" + category}
			}
		}
		return known[category]
	}
}
