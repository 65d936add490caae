package nats

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file checks that the servers which stay can take over the clients and the leaders of those that stop.

// belongings holds what is asked once for a question, because it is slow to read and seldom changes.
type belongings struct {
	// offers has what the clients of the server use. It leaves out the losses that the operator has accepted.
	offers system.Reading[[]facts.Fact]
	folder system.FolderFate
	disk   system.DiskRoom
}

// askForBelongings adds those of each server that answers for the first time.
func (c *cluster) askForBelongings(ctx context.Context, q *system.Question, s *snapshot) {
	var asking sync.WaitGroup
	for _, each := range s.answering() {
		if q.IsLastLook || s.belongings[each.node] != nil {
			continue
		}
		own := &belongings{}
		s.belongings[each.node] = own

		asking.Go(func() {
			folder := each.jetStream.Value.Config.StoreDir
			own.offers = system.Read(c.readOffers(ctx, q, each))
			if s.dependsOnFolderOf(q, each) {
				own.folder = c.recipe.AskAboutFolder(ctx, q, each.node, folder)
			}
			if q.LogsIn && s.goesOnWritingFiles(q, each) {
				own.disk = c.recipe.AskAboutDisk(ctx, each.node, folder)
			}
		})
	}
	asking.Wait()
}

func (c *cluster) readOffers(ctx context.Context, q *system.Question, each *server) ([]facts.Fact, error) {
	found := &inventory{server: each}
	if !each.info.Value.loadsAccountsOnDemand() {
		found.accounts = system.Read(c.readAccounts(ctx, c.recipe.Node(each.node)))
	}

	var set facts.Set
	found.addOffers(&set)
	found.addAccounts(&set)
	if q.LogsIn {
		set.Append(c.UseAsApplications(ctx, each.node))
	}

	// A client reaches JetStream through any server, also through one that runs none.
	isNeedless := func(fact facts.Fact) bool {
		return strings.HasPrefix(fact.Name, factJetStreamAccount) || c.recipe.AcceptsLoss(fact)
	}
	return slices.DeleteFunc(set.Facts, isNeedless), found.accounts.Err
}

// dependsOnFolderOf reports whether the server stops with a replica in files that no running majority shares.
func (s *snapshot) dependsOnFolderOf(q *system.Question, holder *server) bool {
	return q.Stops(holder.node) && slices.ContainsFunc(s.affectedGroups(q), func(g *group) bool {
		stopsMajority := len(g.stoppingReplicas(q)) >= majorityOf(g.memberCount())
		return !g.isInMemory && g.replicaOn(holder.name()) != nil && (stopsMajority || g.leader() == nil)
	})
}

// goesOnWritingFiles reports whether the server stays, and holds a stream in files of which another replica stops.
func (s *snapshot) goesOnWritingFiles(q *system.Question, holder *server) bool {
	return !q.Stops(holder.node) && slices.ContainsFunc(s.streamsThatLoseAReplica(q), func(g *group) bool {
		return !g.isInMemory && g.replicaOn(holder.name()) != nil
	})
}

func (s *snapshot) streamsThatLoseTheirLeader(q *system.Question) []*group {
	return slices.DeleteFunc(slices.Clone(s.groups), func(g *group) bool {
		return !g.isStream() || g.leader() == nil || !q.Stops(g.leader().server.node)
	})
}

func (s *snapshot) streamsThatLoseAReplica(q *system.Question) []*group {
	return slices.DeleteFunc(s.affectedGroups(q), func(g *group) bool { return !g.isStream() || g.leader() == nil })
}

// belongingsOf returns empty ones for a server that does not answer.
func (s *snapshot) belongingsOf(each *server) *belongings {
	if own := s.belongings[each.node]; own != nil {
		return own
	}
	return &belongings{}
}

// checkSuccessors requires room for the next messages of each stream: on a follower if its leader stops, and on each
// replica that its quorum needs after the stop.
func (s *snapshot) checkSuccessors(q *system.Question) error {
	if q.IsLastLook {
		return nil
	}

	for _, g := range s.streamsThatLoseAReplica(q) {
		staying := slices.DeleteFunc(slices.Clone(g.replicas), func(r *replica) bool { return !r.server.canBeCountedOn(q) })
		full := slices.DeleteFunc(slices.Clone(staying), func(r *replica) bool { return s.shortageOf(g, r.server) == "" })
		if len(full) == 0 {
			continue
		}

		first := full[0].server
		shortage := fmt.Sprintf("on %s, %s", first.node, s.shortageOf(g, first))
		hint := "make room on " + first.node + ", or raise its limit"
		if q.Stops(g.leader().server.node) && len(full) == len(staying) {
			return system.Refuse(fmt.Sprintf("no follower of %s has room to lead it: %s", g, shortage), hint)
		}

		// A stream that loses its quorum in any case is an outage, and the repair of an unhealthy server takes nothing away.
		quorum := majorityOf(g.memberCount())
		needsFullReplica := len(staying) >= quorum && len(staying)-len(full) < quorum
		if needsFullReplica && s.isRoutine(q) {
			return system.Refuse(fmt.Sprintf("the quorum of %s would need a replica that has no room: %s", g, shortage), hint)
		}
	}
	return nil
}

// shortageOf says why a server has no room for the next messages of a stream, or returns "".
func (s *snapshot) shortageOf(g *group, follower *server) string {
	jetStream := &follower.jetStream.Value
	used, limit, setting := jetStream.UsedStorage, jetStream.Config.MaxStorage, "max_file_store"
	if g.isInMemory {
		used, limit, setting = jetStream.UsedMemory, jetStream.Config.MaxMemory, "max_memory_store"
	}

	switch {
	case limit > 0 && used >= limit:
		return "JetStream has reached its " + setting
	case g.isInMemory:
		return ""
	}
	return s.belongingsOf(follower).disk.Shortage
}

// firstLackedOffer returns the first thing that clients use on one server, and that none of some others has.
func (s *snapshot) firstLackedOffer(stopping *server, others ...*server) (_ facts.Fact, isLacked bool) {
	type factName struct{ kind, name string }
	bestLevels := map[factName]int64{}
	for _, other := range others {
		if s.belongingsOf(other).offers.Err != nil {
			return facts.Fact{}, false // The effects name that as unchecked.
		}
		for _, offer := range s.belongingsOf(other).offers.Value {
			name := factName{offer.Kind, offer.Name}
			bestLevels[name] = max(bestLevels[name], offer.Level)
		}
	}

	for _, offer := range s.belongingsOf(stopping).offers.Value {
		level, isOffered := bestLevels[factName{offer.Kind, offer.Name}]
		if !isOffered || level < offer.Level {
			return offer, true
		}
	}
	return facts.Fact{}, false
}

// outagesOfOffers returns a harm for each stopping server whose clients would not find the same on another one of its
// cluster. That is an outage and no damage, because the server comes back with it.
func (s *snapshot) outagesOfOffers(q *system.Question) []system.Harm {
	var outages []system.Harm
	for _, stopping := range s.stopping(q) {
		others := slices.DeleteFunc(s.answering(), func(other *server) bool {
			return q.Stops(other.node) || !other.info.Value.mayShareClusterWith(&stopping.info.Value)
		})

		if offer, isLacked := s.firstLackedOffer(stopping, others...); isLacked && len(others) > 0 {
			outages = append(outages, system.Harm{
				Subject: "the clients of " + stopping.node,
				Detail:  "would find no other server that equals it in " + offer.Name,
				Remedy:  "make the files of the servers agree in that, and reload them",
			})
		}
	}
	return outages
}

// successorsFor returns the names of the preferred servers that may lead a stream. Those that have all that the
// leader's clients use come first.
func (s *snapshot) successorsFor(g *group, preferred []string) []string {
	// One look at a busy stream proves no difference, so only a lasting one counts.
	var odd []*replica
	if s.lookCount >= system.LooksAtADifference {
		odd = s.compareReplicas(g).odd
	}

	var equals, others []string
	for _, node := range preferred {
		at := slices.IndexFunc(g.replicas, func(r *replica) bool { return r.server.node == node })
		if at < 0 || slices.Contains(odd, g.replicas[at]) || s.shortageOf(g, g.replicas[at].server) != "" {
			continue
		}

		candidate := g.replicas[at].server
		if _, isLacked := s.firstLackedOffer(g.leader().server, candidate); isLacked {
			others = append(others, candidate.name())
		} else {
			equals = append(equals, candidate.name())
		}
	}
	return append(equals, others...)
}
