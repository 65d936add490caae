package patroni

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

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
func (r numberedHostRule) admitsLoginsOf(other parsedHostRule) bool {
	if other.hasUserWithMD5 && r.Method == "scram-sha-256" && (other.Method == "md5" || other.Method == "password") {
		return false
	}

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

		wanted.hasUserWithMD5 = slices.ContainsFunc(leader.equipment.usersWithMD5, func(user string) bool {
			return wanted.clients.coversUserOf(hostRule{user: user})
		})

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
	// hasUserWithMD5 is set if the password of one of those clients is stored as MD5.
	hasUserWithMD5 bool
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
			return present.admitsLoginsOf(wanted) || comesFirstOnLeader(present)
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

// hostRule is a rule of pg_hba.conf for one database and one user.
type hostRule struct {
	connection, database, user string
	// address is empty in a rule of the type local. netmask is empty unless address is an IP address.
	address, netmask string
	rejects          bool
}

// parseHostRule reads a name that hostRulesQuery has made. It fails for a name in which spaces make the fields ambiguous.
func parseHostRule(name string) (rule hostRule, isValid bool) {
	pattern := regexp.MustCompile(`^the rule "(\S+) (\S+) (\S+)(?: (\S+)(?: ([0-9a-f.:]+))?)??( reject)?" of pg_hba\.conf$`)
	found := pattern.FindStringSubmatch(name)
	if found == nil {
		return rule, false
	}

	rule = hostRule{connection: found[1], database: found[2], user: found[3], address: found[4], netmask: found[5], rejects: found[6] != ""}
	return rule, (rule.connection == "local") == (rule.address == "")
}

// hasRuleThatCovers reports whether a node has a rule that matches all connections of a former rule, to the same effect.
func hasRuleThatCovers(present facts.Set, formerName string) bool {
	former, isValid := parseHostRule(formerName)

	return isValid && slices.ContainsFunc(present.Facts, func(fact facts.Fact) bool {
		rule, isRule := parseHostRule(fact.Name)
		return isRule && rule.covers(former)
	})
}

func (r hostRule) covers(former hostRule) bool {
	coversClients := r.coversDatabaseOf(former) && r.coversUserOf(former) && r.coversAddressOf(former)
	return r.rejects == former.rejects && r.coversConnectionOf(former) && coversClients
}

func (r hostRule) coversConnectionOf(former hostRule) bool {
	return r.connection == former.connection || (r.connection == "host" && strings.HasPrefix(former.connection, "host"))
}

// The keyword "all" does not match connections for physical replication.
func (r hostRule) coversDatabaseOf(former hostRule) bool {
	return r.database == former.database || (r.database == "all" && former.database != "replication")
}

func (r hostRule) coversUserOf(former hostRule) bool { return r.user == former.user || r.user == "all" }

func (r hostRule) coversAddressOf(former hostRule) bool {
	if r.address == "all" || (r.address == former.address && r.netmask == former.netmask) {
		return true
	}

	network, formerNetwork := r.network(), former.network()
	return network.Overlaps(formerNetwork) && network.Bits() <= formerNetwork.Bits()
}

// network returns an invalid prefix, which overlaps nothing, for a host name or a netmask with gaps.
func (r hostRule) network() netip.Prefix {
	address, addressErr := netip.ParseAddr(r.address)
	netmask, netmaskErr := netip.ParseAddr(r.netmask)
	ones, bits := net.IPMask(netmask.AsSlice()).Size()
	if addressErr != nil || netmaskErr != nil || bits == 0 {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(address, ones)
}
