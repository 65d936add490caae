package valkey

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file parses the answer of ACL LIST, and compares the rights of users.

// aclUser is a line of ACL LIST.
type aclUser struct {
	name            string
	isEnabled       bool
	needsNoPassword bool
	passwordHashes  []string
	// selectors has the user's own rules first, and then each group of rules in parentheses, and then those of its roles. A
	// command may run if one selector allows it.
	selectors []selector
	// unknownWords may restrict the user in a way that tidal cannot compare.
	unknownWords []string
}

// selector is a list of rules such as "~orders:*", "&news", "-@all" and "+get".
type selector []string

// parseUsers reads lines such as "user app on #5e88… ~orders:* resetchannels -@all +get (~log:* -@all +xadd)".
// Since Valkey 9.2, a line may also describe a role, and that of a user may end with "role=reader,writer".
func parseUsers(text string) (users []aclUser, unknownWords []string) {
	roles := map[string]aclUser{}
	var rolesOfUsers [][]string
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		switch {
		case len(words) == 0:
		case len(words) > 1 && words[0] == "role":
			roles[words[1]] = parseUser(words[1], words[2:])
		case len(words) > 1 && words[0] == "user":
			rules, roleNames := cutRoles(words[2:])
			users = append(users, parseUser(words[1], rules))
			rolesOfUsers = append(rolesOfUsers, roleNames)
		default:
			unknownWords = append(unknownWords, words[0])
		}
	}

	for i := range users {
		for _, name := range rolesOfUsers[i] {
			users[i].selectors = append(users[i].selectors, roles[name].selectors...)
			unknownWords = append(unknownWords, roles[name].unknownWords...)
		}
		unknownWords = append(unknownWords, users[i].unknownWords...)
	}
	return users, unknownWords
}

// cutRoles separates the rules of a user from the names of its roles.
func cutRoles(words []string) (rules, roleNames []string) {
	last := len(words) - 1
	if last < 0 || !strings.HasPrefix(words[last], "role=") {
		return words, nil
	}
	return words[:last], strings.Split(strings.TrimPrefix(words[last], "role="), ",")
}

// errUnknownWords names only the letters with which each word begins, because the rest could be a secret.
func errUnknownWords(words []string) error {
	var beginnings []string
	for _, word := range words {
		beginnings = append(beginnings, fmt.Sprintf("%q", regexp.MustCompile(`^(?:[a-z-]{1,30}|.?)`).FindString(word)))
	}
	slices.Sort(beginnings)
	return fmt.Errorf("ACL LIST has words that tidal does not know: %s", strings.Join(slices.Compact(beginnings), ", "))
}

func parseUser(name string, words []string) aclUser {
	user := aclUser{name: name, selectors: []selector{nil}}
	for i := range words {
		word, opensSelector := strings.CutPrefix(words[i], "(")
		if opensSelector {
			user.selectors = append(user.selectors, nil)
		}
		current := len(user.selectors) - 1

		// A pattern may end with a parenthesis too, so only the last word of a selector loses it.
		endsSelector := i+1 == len(words) || strings.HasPrefix(words[i+1], "(")
		if current > 0 && endsSelector {
			word = strings.TrimSuffix(word, ")")
		}

		switch {
		case word == "on":
			user.isEnabled = true
		case word == "nopass":
			user.needsNoPassword = true
		case strings.HasPrefix(word, "#"):
			user.passwordHashes = append(user.passwordHashes, word)
		case isCommandRule(word), isPatternRule(word), strings.HasPrefix(word, "db="), word == "resetdbs":
			user.selectors[current] = append(user.selectors[current], word)
		case !slices.Contains([]string{"off", "resetchannels", "alldbs", "sanitize-payload", "skip-sanitize-payload"}, word):
			user.unknownWords = append(user.unknownWords, word)
		}
	}
	return user
}

func isCommandRule(rule string) bool { return strings.IndexAny(rule, "+-") == 0 }

func isPatternRule(rule string) bool { return strings.IndexAny(rule, "~%&") == 0 }

// covers reports whether a selector allows all that an earlier one did. commandsIn lists the commands of a category.
func (s selector) covers(earlier selector, commandsIn func(category string) []string) bool {
	for _, rule := range earlier {
		if isPatternRule(rule) && !s.coversPattern(rule) {
			return false
		}
	}

	// The empty name stands for all the commands that no rule names.
	commands := []string{""}
	for _, rule := range slices.Concat(earlier, s) {
		if isCommandRule(rule) {
			commands = append(commands, commandsOfRule(rule, commandsIn)...)
		}
	}
	for _, command := range commands {
		if earlier.allows(command, commandsIn) && !s.allows(command, commandsIn) {
			return false
		}
	}

	return s.coversDatabasesOf(earlier)
}

func commandsOfRule(rule string, commandsIn func(category string) []string) []string {
	category, isCategory := strings.CutPrefix(rule[1:], "@")
	switch {
	case !isCategory:
		return []string{rule[1:]}
	case category == "all":
		return nil
	}
	return commandsIn(category)
}

// allows applies the rules from left to right, as Valkey does. A rule about "config" also holds for "config|get".
func (s selector) allows(command string, commandsIn func(category string) []string) bool {
	isAllowed := false
	for _, rule := range s {
		if !isCommandRule(rule) {
			continue
		}
		namesParent := strings.HasPrefix(command, rule[1:]+"|")
		if rule[1:] == "@all" || namesParent || slices.Contains(commandsOfRule(rule, commandsIn), command) {
			isAllowed = rule[0] == '+'
		}
	}
	return isAllowed
}

// coversPattern knows only the usual way to widen a pattern, which is a shorter beginning before a final star. For
// example, "~orders:*" covers "%R~orders:eu:*".
func (s selector) coversPattern(earlierRule string) bool {
	earlierAccess, earlierPattern := splitPatternRule(earlierRule)

	return slices.ContainsFunc(s, func(rule string) bool {
		if !isPatternRule(rule) {
			return false
		}
		access, pattern := splitPatternRule(rule)
		beginning, endsWithStar := strings.CutSuffix(pattern, "*")
		isWider := endsWithStar && strings.HasPrefix(earlierPattern, beginning)
		return strings.Contains(access, earlierAccess) && (isWider || pattern == earlierPattern)
	})
}

// splitPatternRule returns the access "&" for channels, and "R", "W" or "RW" for keys.
func splitPatternRule(rule string) (access, pattern string) {
	switch rule[0] {
	case '&':
		return "&", rule[1:]
	case '~':
		return "RW", rule[1:]
	}
	access, pattern, _ = strings.Cut(rule[1:], "~")
	return access, pattern
}

func (s selector) coversDatabasesOf(earlier selector) bool {
	allowed, isLimited := s.databases()
	if !isLimited {
		return true
	}

	allowedEarlier, wasLimited := earlier.databases()
	isGone := func(database string) bool { return !slices.Contains(allowed, database) }
	return wasLimited && !slices.ContainsFunc(allowedEarlier, isGone)
}

// databases reads the rule "db=0,1" of Valkey 9.1.
func (s selector) databases() (allowed []string, isLimited bool) {
	for _, rule := range s {
		if list, isList := strings.CutPrefix(rule, "db="); isList {
			return strings.Split(list, ","), true
		}
	}
	return nil, slices.Contains(s, "resetdbs")
}
