package nats

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file decides which of the missing facts of a server are no loss.

// replicaName identifies the replica of a group on one node.
type replicaName struct {
	groupName

	node string
}

// Unexplained implements facts.Source.
func (c *cluster) Unexplained(ctx context.Context, id string, missing []facts.Missing) []facts.Missing {
	own, all := c.takeInventories(ctx, id)
	if !own.answers() {
		return missing
	}
	others := witnessesBeside(own, all)

	groups := map[string]*group{}
	for _, g := range own.lastingGroups() {
		groups[g.fact().Name] = g
	}
	trustsRemovals := own.canVouchForRemovals()

	isExplained := func(lost facts.Missing) bool {
		switch {
		case lost.Kind == kindStore:
			return false
		case lost.Kind != kindStreams:
			return c.history.WasRemovedEverywhere(lost.Fact, others) || c.hasMovedOrLeft(lost.Fact, all, others) || own.mayLoadLater(lost.Fact)
		case lost.Name == factAPILevel:
			return own.jetStream.Value.API.Level >= lost.Level
		}

		stream, isAboutMessages := streamOfMessages(lost.Fact)
		present := groups[cmp.Or(stream, lost.Name)]
		if present == nil || c.wasCreatedAnew(id, present) {
			return trustsRemovals || isAboutMessages // The stream's own fact names that loss.
		}
		if isAboutMessages {
			isLost := !present.hasKeptMessages(lost.Fact, own.info.Value.Start)
			return !c.losses.hasEverShown(own.info.Value.ID, lost.Name, isLost)
		}

		hasNoLevelAnyMore := !present.isStream() && present.memberCount() > 1
		return present.fact().Level >= lost.Level || hasNoLevelAnyMore
	}
	return slices.DeleteFunc(slices.Clone(missing), isExplained)
}

// hasMovedOrLeft reports whether the other end of a link has connected to another server, or is away.
func (c *cluster) hasMovedOrLeft(link facts.Fact, all []*inventory, others []system.Witness) bool {
	if node, isRoute := strings.CutPrefix(link.Name, factRouteToNode); isRoute {
		peer := inventoryOf(all, node)
		return peer == nil || !peer.answers() || peer.isLeaving()
	}

	if remoteCluster, isInbound := strings.CutPrefix(link.Name, factInboundGateway); isInbound {
		outbound := facts.Fact{Kind: kindGateways, Name: factOutboundGateway + remoteCluster}
		return system.AnyWitnessHas(others, link) || c.history.WasRemovedEverywhere(outbound, others)
	}

	return strings.HasPrefix(link.Name, factAcceptedLeaf) && system.AnyWitnessHas(others, link)
}

// mayLoadLater reports whether a server in operator mode only has not needed an account since its start.
func (s *server) mayLoadLater(lost facts.Fact) bool {
	account, isAboutAccount := strings.CutPrefix(lost.Name, factJetStreamAccount)
	return isAboutAccount && s.info.Value.loadsAccountsOnDemand() && s.isHealthy() && !slices.Contains(s.removedAccounts, account)
}

// canVouchForRemovals reports whether a stream or consumer that the server lacks was deleted or moved on request.
//
// A server of a cluster is healthy only if it has all that the metadata assigns to it. A single server has no such
// record. There it must be enough that the store has survived, which a stream from before the start shows.
func (s *server) canVouchForRemovals() bool {
	if !s.isHealthy() {
		return false
	}
	if s.meta() != nil {
		return s.meta().Leader != ""
	}

	return slices.ContainsFunc(s.lastingGroups(), func(g *group) bool {
		created := g.replicas[0].created
		return g.isStream() && !created.IsZero() && created.Before(s.info.Value.Start)
	})
}

// wasCreatedAnew reports whether an application has deleted a group, and created another of the same name. A group that
// a server rebuilds from the metadata, because it has lost the files, keeps its time of creation.
func (c *cluster) wasCreatedAnew(node string, g *group) bool {
	// The time in the files of a server differs a little from that in the metadata.
	const tolerance = time.Second

	return g.replicas[0].created.Sub(c.creations.first(node, g)) > tolerance
}

// creationTimes has the time of creation that each replica showed at the first look. It is safe for concurrent use.
type creationTimes struct {
	mu    sync.Mutex
	times map[replicaName]time.Time
}

// first returns the earlier time of a replica, and notes the present one if there is none.
func (t *creationTimes) first(node string, g *group) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.times == nil {
		t.times = map[replicaName]time.Time{}
	}

	name := replicaName{node: node, groupName: g.groupName}
	if _, wasSeen := t.times[name]; !wasSeen {
		t.times[name] = g.replicas[0].created
	}
	return t.times[name]
}

// A stream whose files are lost begins again at sequence 1, and its publishers soon take it past its former sequence. So
// this file also compares which messages a stream with one replica has. No other replica can show that.

// The names of these facts begin with one of two phrases. The first is for a stream that has never lacked a message.
const (
	factAllMessages = "all messages since "
	factMessages    = "the messages since "
)

// addMessages adds the fact about the messages of a group, if that is a stream with one replica and some messages. Its
// name has the time of the first one, so that a resumed roll can compare it too.
func (c *cluster) addMessages(set *facts.Set, g *group) {
	stored := g.replicas[0].stored
	if !g.isStream() || g.memberCount() > 1 || stored.Messages == 0 {
		return
	}

	beginning := factMessages
	if stored.Messages == stored.LastSequence && !g.streamConfig.dropsMessages() {
		beginning = factAllMessages
	}
	name := beginning + stored.FirstTime.UTC().Format(time.RFC3339Nano) + " of " + g.String()
	if !c.losses.hasEverShown(g.replicas[0].server.info.Value.ID, name, false) {
		set.AddLevel(kindStreams, name, facts.LevelOf(stored.LastSequence))
	}
}

// streamOfMessages returns the name of the fact about the stream itself, if a fact is about its messages.
func streamOfMessages(fact facts.Fact) (name string, isAboutMessages bool) {
	if !strings.HasPrefix(fact.Name, factAllMessages) && !strings.HasPrefix(fact.Name, factMessages) {
		return "", false
	}
	_, stream, _ := strings.Cut(fact.Name, " of ")
	return "the " + stream, true
}

// hasKeptMessages reports whether limits, consumers or a purge explain that a stream has other messages than before.
func (g *group) hasKeptMessages(before facts.Fact, serverStart time.Time) bool {
	stored := g.replicas[0].stored
	if facts.LevelOf(stored.LastSequence) < before.Level {
		return false
	}

	hasFormerSequence := stored.Messages > 0 && facts.LevelOf(stored.FirstSequence) <= before.Level
	if !hasFormerSequence {
		return true // All former messages have left in an orderly way.
	}

	// The sequence was taken before the stop, so a message under it that is newer than the start has replaced another.
	if stored.FirstTime.After(serverStart) {
		return false
	}

	// Nobody has ever deleted a single message of this stream, so it is unlikely that somebody began during the restart.
	wasComplete := strings.HasPrefix(before.Name, factAllMessages)
	return !wasComplete || g.streamConfig.dropsMessages() || stored.Messages == stored.LastSequence
}

// lossMemory keeps the losses that one process of a server has shown. The comparison waits for a server to regain its
// facts, and in that time new messages can hide that the old ones are gone. It is safe for concurrent use.
type lossMemory struct {
	mu     sync.Mutex
	losses map[serverFact]bool
}

// serverFact identifies a fact of one process of a server.
type serverFact struct{ serverID, name string }

// hasEverShown notes a loss if isShown is set, and reports whether the process has shown it at any look.
func (m *lossMemory) hasEverShown(serverID, name string, isShown bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.losses == nil {
		m.losses = map[serverFact]bool{}
	}

	loss := serverFact{serverID: serverID, name: name}
	if isShown {
		m.losses[loss] = true
	}
	return m.losses[loss]
}
