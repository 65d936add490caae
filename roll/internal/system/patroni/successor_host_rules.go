package patroni

import (
	"cmp"
	"fmt"
	"slices"

	"tidal/roll/internal/facts"
)

// This file decides whether a replica admits the clients that the leader admits. It goes by the rules and not by the open
// sessions, because a nightly job is a client too.

const methodReject = "reject"

// numberedHostRule is a rule of pg_hba.conf for one database and one user.
type numberedHostRule struct {
	// Name is that of the rule's fact. It is empty if the line has an error.
	Name   string `json:"name"`
	Method string `json:"method"`
	Line   int    `json:"line"`
}

func (r numberedHostRule) hasError() bool { return r.Name == "" }

// admitsLoginsOf reports whether a client that logs in by the method of another rule can also do so by that of this one.
func (r numberedHostRule) admitsLoginsOf(other numberedHostRule) bool {
	asksForPassword := func(method string) bool { return slices.Contains([]string{"password", "md5", "scram-sha-256"}, method) }
	return r.Method == other.Method || r.Method == "trust" || (asksForPassword(r.Method) && asksForPassword(other.Method))
}

func compareHostRules(result *comparison, leader, replica *node, ofReplica []numberedHostRule) {
	const remedy = "give both the same rules, and look for a section pg_hba in the patroni.yml of each, and for pg_hba_primary"
	ofLeader := leader.equipment.hostRules.Value

	broken := slices.IndexFunc(ofReplica, numberedHostRule.hasError)
	if broken >= 0 && !slices.ContainsFunc(ofLeader, numberedHostRule.hasError) {
		result.add(topicHostRules, fmt.Sprintf("line %d of its pg_hba.conf has an error", ofReplica[broken].Line), remedy)
		return
	}

	// Templates often give each member a rule for its own address, or for those of the others.
	counterparts := map[string]string{leader.entry.Host: replica.entry.Host, replica.entry.Host: leader.entry.Host}
	wantedRules, presentRules := parseNumberedRules(ofLeader), parseNumberedRules(ofReplica)

	for i, wanted := range wantedRules {
		if wanted.Method == methodReject {
			continue
		}

		mirrored := wanted
		mirrored.clients.address = cmp.Or(counterparts[wanted.clients.address], wanted.clients.address)
		if !admits(presentRules, wanted, wantedRules[:i]) && !admits(presentRules, mirrored, wantedRules[:i]) {
			reason := fmt.Sprintf("it does not admit the clients of %s with the method %s", wanted.Name, wanted.Method)
			result.addLackedFact(topicHostRules, facts.Fact{Kind: kindHostRules, Name: wanted.Name}, reason, remedy)
		}
	}
}

// parsedHostRule is a numberedHostRule with the connections that it matches.
type parsedHostRule struct {
	numberedHostRule

	clients hostRule
}

// parseNumberedRules leaves out a rule whose fields are ambiguous.
func parseNumberedRules(rules []numberedHostRule) []parsedHostRule {
	var parsed []parsedHostRule
	for _, rule := range rules {
		if clients, isValid := parseHostRule(rule.Name); isValid {
			clients.rejects = false // The method tells that.
			parsed = append(parsed, parsedHostRule{numberedHostRule: rule, clients: clients})
		}
	}
	return parsed
}

// admits reports whether the rules of a replica let in the clients of a rule of the leader. PostgreSQL takes the first
// rule that matches a connection. So an earlier rule that turns some of them away counts, unless the leader has it too.
func admits(ofReplica []parsedHostRule, wanted parsedHostRule, earlierOnLeader []parsedHostRule) bool {
	comesFirstOnLeader := func(rule parsedHostRule) bool {
		return slices.ContainsFunc(earlierOnLeader, func(earlier parsedHostRule) bool {
			return earlier.clients == rule.clients && earlier.Method == rule.Method
		})
	}

	for _, present := range ofReplica {
		if present.clients.covers(wanted.clients) {
			return present.admitsLoginsOf(wanted.numberedHostRule) || comesFirstOnLeader(present)
		}
		if present.Method == methodReject && present.clients.overlaps(wanted.clients) && !comesFirstOnLeader(present) {
			return false
		}
	}
	return false
}

// overlaps reports whether some connection matches both rules.
func (r hostRule) overlaps(other hostRule) bool {
	sharesConnection := r.coversConnectionOf(other) || other.coversConnectionOf(r)
	sharesDatabase := r.coversDatabaseOf(other) || other.coversDatabaseOf(r)
	sharesUser := r.coversUserOf(other) || other.coversUserOf(r)
	sharesAddress := r.coversAddressOf(other) || other.coversAddressOf(r)

	return sharesConnection && sharesDatabase && sharesUser && sharesAddress
}
