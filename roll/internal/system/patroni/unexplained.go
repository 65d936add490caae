package patroni

import (
	"context"
	"slices"

	"tidal/roll/internal/facts"
)

// This file tells a node's losses from the normal life of its cluster.

// Unexplained implements facts.Source.
func (c *cluster) Unexplained(ctx context.Context, id string, missing []facts.Missing) []facts.Missing {
	s := c.observeMembers(ctx, nil)
	own := s.nodeWithID(id)
	if !own.isRunning() || own.entry == nil {
		return missing
	}
	leads := own.entry.holdsLock()

	var ofLeader, ofOthers facts.Set
	witnesses := s.witnessesFor(own)
	for _, witness := range witnesses {
		c.addSlots(ctx, &ofOthers, s, witness)
		c.addQueriedFacts(ctx, &ofOthers, witness)
		if witness == s.leader() { // It comes first.
			ofLeader = ofOthers
		}
	}
	leaderIsWitness := slices.Contains(witnesses, s.leader())

	missing = c.withoutSuperseded(ctx, own, missing)
	missing = c.withoutThoseOfOtherRoles(ctx, own, witnesses, missing)
	hasLostData := slices.ContainsFunc(missing, func(lost facts.Missing) bool { return lost.Kind == kindHistory || lost.Kind == kindData })

	return slices.DeleteFunc(missing, func(lost facts.Missing) bool {
		leaderLacksIt := leaderIsWitness && ofLeader.WhyUnread(lost.Kind) == "" && !slices.Contains(ofLeader.Facts, lost.Fact)
		anotherHasIt := slices.Contains(ofOthers.Facts, lost.Fact)

		switch lost.Kind {
		case kindReplication: // A delayed replica connects only once its delay is over.
			return own.entry.Tags.NoStream.isOn() || c.isDelayed(ctx, own)
		case kindArchiver:
			return c.archiverOfLeader(ctx, s) != archiverFails
		case kindRecovery:
			return leads
		case kindCatalog, kindSlots: // The leader is the original, of which the replicas are copies.
			return (leads && !hasLostData) || leaderLacksIt
		case kindConsumers:
			return anotherHasIt || !c.awaitsConsumer(ctx, own, lost.Name)
		case kindHostRules:
			// If the other members have lost it too, without a restart, then an administrator has removed it from all.
			_, wasShared := c.witnessed.Load(factOnNode{node: id, fact: lost.Fact})
			othersWereRead := len(witnesses) > 0 && ofOthers.WhyUnread(lost.Kind) == ""
			return wasShared && othersWereRead && !anotherHasIt
		}
		return false
	})
}

// withoutSuperseded leaves out the missing facts that the node still has in another form.
func (c *cluster) withoutSuperseded(ctx context.Context, own *node, missing []facts.Missing) []facts.Missing {
	var present facts.Set
	if slices.ContainsFunc(missing, func(lost facts.Missing) bool { return lost.Kind == kindHostRules }) {
		c.addQueriedFacts(ctx, &present, own)
	}

	return slices.DeleteFunc(slices.Clone(missing), func(lost facts.Missing) bool {
		switch lost.Kind {
		case kindHistory:
			return c.continuesHistory(ctx, own, lost)
		case kindHostRules:
			return hasRuleThatCovers(present, lost.Name)
		}
		return false
	})
}

// withoutThoseOfOtherRoles leaves out the rules that Patroni 5 has taken from a node with its former role.
// Such a fact is one that only members in another role still have, and that the configuration lets differ.
func (c *cluster) withoutThoseOfOtherRoles(ctx context.Context, own *node, witnesses []*node, missing []facts.Missing) []facts.Missing {
	role := own.configRole()
	if role == roleless {
		return missing
	}
	config := readPage[dynamicConfig](ctx, c.queries, own.url+"/config")
	if config.Err != nil {
		return missing
	}

	var ofOwnRole, ofOtherRoles []facts.Fact
	for _, witness := range witnesses {
		var theirs facts.Set
		c.addQueriedFacts(ctx, &theirs, witness)

		for _, fact := range theirs.Facts {
			if otherRole := own.configRoleAs(witness); otherRole == role {
				ofOwnRole = append(ofOwnRole, fact)
			} else if config.Value.PostgreSQL.mayWithhold(fact, role, otherRole) {
				ofOtherRoles = append(ofOtherRoles, fact)
			}
		}
	}

	return slices.DeleteFunc(missing, func(lost facts.Missing) bool {
		return slices.Contains(ofOtherRoles, lost.Fact) && !slices.Contains(ofOwnRole, lost.Fact)
	})
}

// mayWithhold reports whether the configuration can be the reason why a member lacks a fact that one in another role has.
func (c *postgresConfig) mayWithhold(fact facts.Fact, role, otherRole configRole) bool {
	lines := c.hostRulesWrittenFor(role)
	if len(lines) == 0 {
		lines = c.HostRules.lines()
	}
	configured, _ := parseConfiguredHostRules(lines) // Rules that tidal cannot read promise nothing.
	isPromised := slices.ContainsFunc(configured, func(rule numberedHostRule) bool { return rule.Name == fact.Name })

	_, isRule := parseHostRule(fact.Name)
	return isRule && !isPromised && c.hostRulesDifferByRole(role, otherRole)
}

func (c *cluster) isDelayed(ctx context.Context, replica *node) bool {
	database, err := c.readDatabase(ctx, replica.server)
	return err == nil && database.IsDelayed
}

// awaitsConsumer reports whether a node still has the slot of a consumer, or may have it. A logical consumer needs
// the primary, so a replica awaits none.
func (c *cluster) awaitsConsumer(ctx context.Context, own *node, consumer string) bool {
	slots, err := selectList[replicationSlot](ctx, c.queries, own, slotsQuery)
	if err != nil {
		return true
	}

	return slices.ContainsFunc(slots, func(slot replicationSlot) bool {
		canBeConsumedHere := !slot.IsLogical || own.status.Value.isPrimary()
		return consumerName(slot) == consumer && canBeConsumedHere
	})
}
