package nats

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tidal/node/kit/plural"
	"tidal/roll/internal/system"
)

// defaultStoreFolder is the folder for the files of a server without store_dir. The systemd unit that comes with
// NATS gives each start an empty /tmp, and so does a new container.
const defaultStoreFolder = "/tmp/nats/jetstream"

// effects names what a stop costs, once the rules have found no damage.
func (s *snapshot) effects(q *system.Question) system.Effects {
	effects := system.Effects{Warnings: s.warnings(q)}

	// A consumer shares the fate of its stream, so it is listed only if it fares worse.
	isUnavailable := map[groupName]bool{}
	isErased := map[groupName]bool{}
	for _, g := range s.affectedGroups(q) {
		if outage := g.outage(q); outage != nil && !isUnavailable[g.ofStream()] {
			isUnavailable[g.groupName] = true
			effects.Outages = append(effects.Outages, *outage)
		}
		if loss := s.loss(q, g); loss != nil && !isErased[g.ofStream()] {
			isErased[g.groupName] = true
			effects.Losses = append(effects.Losses, *loss)
		}
	}

	effects.Outages = append(effects.Outages, s.outagesOfMetadata(q)...)
	effects.Outages = append(effects.Outages, s.refusedConnections(q)...)
	effects.Losses = append(effects.Losses, s.lossesOfSilentServers(q)...)
	effects.Outages = append(effects.Outages, s.outagesOfOffers(q)...)
	s.addEffectsOfDifferences(q, &effects)

	for _, each := range s.answering() {
		own := s.belongingsOf(each)
		effects.Unchecked = slices.Concat(effects.Unchecked, own.folder.Unchecked, own.disk.Unchecked)
		if own.offers.Err != nil {
			effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether all servers have the same accounts", Why: own.offers.Err})
		}
	}
	return effects
}

// outage returns a harm if the group has too few replicas to serve during the stop, or nil.
func (g *group) outage(q *system.Question) *system.Harm {
	size := g.memberCount()
	stopping := g.stoppingReplicas(q)
	isUnavailableAlready := g.leader() == nil
	if isUnavailableAlready || size-len(stopping) >= majorityOf(size) {
		return nil
	}

	return &system.Harm{
		Subject: g.String(),
		Detail:  fmt.Sprintf("has %s, and would be unavailable without %s", plural.Count(size, "replica"), nodesOf(stopping)),
		Remedy:  g.remedy(),
		Names:   g.disposableNames(),
	}
}

// loss returns a harm if the stop would erase what no other replica of the group has, or nil.
func (s *snapshot) loss(q *system.Question, g *group) *system.Harm {
	stopping := g.stoppingReplicas(q)
	furthest := slices.MaxFunc(stopping, func(a, b *replica) int { return cmp.Compare(a.position, b.position) })
	place := s.volatilePlace(g, furthest.server)

	// With a leader, checkGroup has made sure that the replicas which stay have caught up.
	hasOtherReplica := g.leader() != nil && g.memberCount() > len(stopping)
	// A majority that comes back empty can elect one of its own, and the others then follow that one.
	emptiesMajority := len(stopping) >= majorityOf(g.memberCount())
	hasEqualReplica := slices.ContainsFunc(g.replicas, func(r *replica) bool { return !q.Stops(r.server.node) && r.position >= furthest.position })
	isExpendable := !g.isStream() && g.consumerConfig.isEphemeral()
	survives := (hasOtherReplica || hasEqualReplica) && !emptiesMajority
	if place == "" || survives || isExpendable {
		return nil
	}

	content := "its record of deliveries and acknowledgements"
	if g.isStream() {
		content = "all its messages, now " + strconv.FormatUint(furthest.messages(), 10)
	}
	detail := fmt.Sprintf("would lose %s, because it is kept only %s of %s", content, place, nodesOf(stopping))
	if hasOtherReplica {
		detail = fmt.Sprintf("may lose %s, because most of its replicas are %s of %s", content, place, nodesOf(stopping))
	}
	return &system.Harm{Subject: g.String(), Detail: detail, Remedy: g.remedy(), Names: g.disposableNames()}
}

// volatilePlace says where a server keeps the group if the stop would erase that place, or returns "".
func (s *snapshot) volatilePlace(g *group, holder *server) string {
	folder := holder.jetStream.Value.Config.StoreDir
	fate := s.belongingsOf(holder).folder
	switch {
	case g.isInMemory:
		return "in the memory"
	case fate.ErasedPlace != "":
		return "in " + fate.ErasedPlace
	case folder == defaultStoreFolder && !fate.UnitIsKnown:
		return "in the temporary folder " + folder
	}
	return ""
}

func (g *group) remedy() string {
	if g.isStream() {
		return "give it three replicas first, with `nats stream edit --replicas 3`"
	}
	if g.consumerConfig.DurableName == "" {
		return "wait until its client has ended it, or let that client ask for three replicas"
	}
	return "give it three replicas first, with `nats consumer edit --replicas 3`"
}

func nodesOf(replicas []*replica) string {
	var nodes []string
	for _, r := range replicas {
		nodes = append(nodes, r.server.node)
	}
	return strings.Join(nodes, " and ")
}

// outagesOfMetadata returns a harm if the metadata has too few voters to serve during the stop.
func (s *snapshot) outagesOfMetadata(q *system.Question) []system.Harm {
	leader := s.metaLeader()
	if leader == nil || len(s.stoppingVoters(q)) == 0 || leader.voterCount() >= fewestVotersForARestart {
		return nil
	}

	return []system.Harm{{
		Subject: "JetStream's metadata",
		Detail:  "has " + plural.Count(leader.voterCount(), "voter") + ", so no stream or consumer could be created or changed",
		Remedy:  "run JetStream on three servers first",
	}}
}

// refusedConnections returns a harm if the other servers have no room for the clients of those that stop.
func (s *snapshot) refusedConnections(q *system.Question) []system.Harm {
	moving, room := 0, 0
	hasOtherServer := false
	for _, each := range s.answering() {
		info := &each.info.Value
		switch {
		case q.Stops(each.node):
			moving += info.Connections
		case info.MaxConnections <= 0:
			return nil // This server has no limit.
		default:
			hasOtherServer = true
			room += max(0, info.MaxConnections-info.Connections)
		}
	}
	if moving <= room || !hasOtherServer {
		return nil
	}

	return []system.Harm{{
		Subject: "the clients of " + strings.Join(q.Nodes, " and "),
		Detail:  fmt.Sprintf("have %s, and max_connections leaves room for %d on the other servers", plural.Count(moving, "connection"), room),
		Remedy:  "raise max_connections first, which needs only a reload",
	}}
}

// lossesOfSilentServers returns a harm for each stopping server that may still run, but cannot list its
// streams. A server that refuses the connection and has no peers has ended, so its memory is gone already.
func (s *snapshot) lossesOfSilentServers(q *system.Question) []system.Harm {
	var losses []system.Harm
	for _, each := range s.servers {
		mayRun := !each.answers() && !system.NothingListens(each.info.Err)
		if mayRun && q.Stops(each.node) {
			losses = append(losses, system.Harm{
				Subject: "node " + each.node,
				Detail:  "would lose any stream that it keeps only in its own memory; it may still run, and tidal cannot list them",
				Remedy:  "find out why it does not answer, and whether `nats stream report` lists missing streams",
			})
		}
	}
	return losses
}

func (s *snapshot) warnings(q *system.Question) []string {
	warnings := s.warningsOfRemovedAccounts()

	// UnlistedMembers reports only what is certain, and a node that does not answer has no known name.
	if s.hasSilentNode() {
		for _, stranger := range s.strangers() {
			warnings = append(warnings, stranger+" may be a node that does not answer; otherwise the recipe lacks it, and no roll restarts it")
		}
	}

	for _, g := range s.affectedGroups(q) {
		holder := g.stoppingReplicas(q)[0].server
		isUndecided := s.volatilePlace(g, holder) == "" && !s.belongingsOf(holder).folder.UnitIsKnown
		isInTemporaryFolder := isUndecided && system.IsTemporaryFolder(holder.jetStream.Value.Config.StoreDir)
		if isInTemporaryFolder && g.memberCount() == 1 {
			return append(warnings, holder.node+" keeps the only replica of a stream or consumer in a temporary folder, "+
				"which its restart empties if its unit has PrivateTmp")
		}
	}
	return warnings
}
