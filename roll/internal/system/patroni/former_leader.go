package patroni

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// This file decides whether the leader could follow its successor. It has never had to connect to another member, so the
// rules of pg_hba.conf may lack it although all members have the same.

const questionOfFormerLeader = "whether the successor admits the former leader for replication"

// admission is the answer of pg_hba.conf about one client. The values rise with the chance that it gets in.
type admission int

const (
	isTurnedAway admission = iota
	mayBeAdmitted
	isAdmitted
)

// addressesOfMember returns those under which the other members reach its PostgreSQL.
func (c *cluster) addressesOfMember(ctx context.Context, member *node) []netip.Addr {
	if address, err := netip.ParseAddr(member.entry.Host); err == nil {
		return []netip.Addr{address}
	}

	var addresses []netip.Addr
	for _, text := range c.queries.addressesOf(ctx, member.entry.Host) {
		if address, err := netip.ParseAddr(text); err == nil {
			addresses = append(addresses, address.Unmap())
		}
	}
	return addresses
}

// checkAdmitsFormerLeader takes the successor's own connection as the model of the one that the leader will make.
func checkAdmitsFormerLeader(result *comparison, leader, successor *node, ofSuccessor []numberedHostRule) {
	senders := leader.status.Value.Senders
	model := senders[slices.IndexFunc(senders, func(to sender) bool { return to.Name == successor.entry.Name })]

	// If the successor connects from another address than it listens on, as behind NAT, the leader's source is unknown too.
	// It may well be the same one.
	sources := leader.equipment.addresses
	seenAs, _ := netip.ParseAddr(model.ClientAddress) // An invalid address matches no rule.
	isSourceKnown := len(sources) > 0 && slices.Contains(successor.equipment.addresses, seenAs)
	if !isSourceKnown {
		sources = append(slices.Clone(sources), seenAs)
	}

	// Patroni's default sslmode tries both ways.
	rules := parseNumberedRules(ofSuccessor)
	verdict := isTurnedAway
	for _, source := range sources {
		verdict = max(verdict, admissionOf(rules, "hostssl", model.User, source), admissionOf(rules, "hostnossl", model.User, source))
	}

	switch {
	case verdict == isAdmitted:
	case verdict == isTurnedAway && isSourceKnown && len(rules) == len(ofSuccessor):
		result.add(topicHostRules, fmt.Sprintf("its pg_hba.conf does not admit %s for replication, which could therefore not follow it", leader.name()),
			fmt.Sprintf("add a rule for the database replication, the user %s and the address %s on every member, and reload", model.User, sources[0]))
	default:
		why := fmt.Errorf("tidal cannot tell from its pg_hba.conf which rule applies to %s", leader.name())
		result.addUnchecked(system.Unchecked{Question: questionOfFormerLeader, Why: why})
	}
}

// admissionOf applies the first rule that matches a connection for replication, as PostgreSQL does. Only the server can
// evaluate a group, a pattern, a host name or samenet, so a rule with one of those may or may not match.
func admissionOf(rules []parsedHostRule, connection, user string, source netip.Addr) admission {
	wanted := hostRule{connection: connection, database: "replication", user: user}
	verdict := isTurnedAway

	for _, rule := range rules {
		clients := rule.clients
		matchesUser, matchesAddress := clients.coversUserOf(wanted), clients.address == "all" || clients.network().Contains(source)
		mayMatchUser := matchesUser || strings.HasPrefix(clients.user, "+") || strings.HasPrefix(clients.user, "/")
		mayMatchAddress := matchesAddress || !clients.network().IsValid()
		mayMatchConnection := clients.coversConnectionOf(wanted) || strings.HasSuffix(clients.connection, "gssenc")
		if !mayMatchConnection || !clients.coversDatabaseOf(wanted) || !mayMatchUser || !mayMatchAddress {
			continue
		}

		isCertain := matchesUser && matchesAddress && clients.coversConnectionOf(wanted)
		switch {
		case isCertain && rule.Method == methodReject:
			return verdict
		case isCertain:
			return isAdmitted
		case rule.Method != methodReject:
			verdict = mayBeAdmitted
		}
	}
	return verdict
}
