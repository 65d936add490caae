package nats

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"tidal/roll/internal/system"
)

// This file joins what each server says about its own replicas into streams and consumers.

// defaultAccount holds all streams of a cluster that has no accounts.
const defaultAccount = "$G"

// groupName identifies a stream, or a consumer of a stream.
type groupName struct {
	accountID string
	stream    string
	consumer  string // It is empty for the stream itself.
}

func (n groupName) ofStream() groupName { return groupName{accountID: n.accountID, stream: n.stream} }

// group is a stream or a consumer. Each has its own replicas, and its own leader.
type group struct {
	groupName

	accountName string
	// configuredSize is the number of replicas that the group should have, or 0 if that is not stated.
	configuredSize int
	isInMemory     bool
	streamConfig   streamConfig // It is empty for a consumer.
	consumerConfig consumerConfig
	// consumers is empty unless the group is a stream.
	consumers []*group
	// replicas has only those on servers that answer.
	replicas []*replica
}

// replica is a group as one server sees it.
type replica struct {
	server *server
	view   raftView
	// position is the last sequence of a stream, or the number of deliveries of a consumer.
	position uint64
	created  time.Time
	// Only a stream has stored, and only a consumer has the other two.
	stored              streamState
	delivered, ackFloor consumerPlace
}

func groupsOf(servers []*server) []*group {
	byName := map[groupName]*group{}
	add := func(found *group, own *replica) {
		if byName[found.groupName] == nil {
			byName[found.groupName] = found
			if !found.isStream() {
				stream := byName[found.ofStream()]
				stream.consumers = append(stream.consumers, found)
			}
		}
		known := byName[found.groupName]
		known.replicas = append(known.replicas, own)
	}

	for _, each := range servers {
		for _, account := range each.jetStream.Value.Accounts {
			for i := range account.Streams {
				stream := &account.Streams[i]
				streamGroup := newStreamGroup(&account, stream)
				add(streamGroup, &replica{
					server: each, view: stream.View, position: stream.State.LastSequence, stored: stream.State, created: stream.Created,
				})

				for k := range stream.Consumers {
					consumer := &stream.Consumers[k]
					add(newConsumerGroup(streamGroup, consumer), &replica{
						server: each, view: consumer.View, position: consumer.Delivered.Sequence, created: consumer.Created,
						delivered: consumer.Delivered, ackFloor: consumer.AckFloor,
					})
				}
			}
		}
	}

	return slices.SortedFunc(maps.Values(byName), func(a, b *group) int {
		return cmp.Or(cmp.Compare(a.accountID, b.accountID), cmp.Compare(a.stream, b.stream), cmp.Compare(a.consumer, b.consumer))
	})
}

func newStreamGroup(account *accountInfo, stream *streamInfo) *group {
	return &group{
		groupName:      groupName{accountID: account.ID, stream: stream.Name},
		accountName:    cmp.Or(account.Name, account.ID),
		configuredSize: stream.Config.Replicas,
		isInMemory:     stream.Config.Storage != "file",
		streamConfig:   stream.Config,
	}
}

func newConsumerGroup(stream *group, consumer *consumerInfo) *group {
	return &group{
		groupName:      groupName{accountID: stream.accountID, stream: stream.stream, consumer: consumer.Name},
		accountName:    stream.accountName,
		configuredSize: consumer.Config.Replicas,
		isInMemory:     stream.isInMemory || consumer.Config.IsInMemory,
		consumerConfig: consumer.Config,
	}
}

func (g *group) isStream() bool { return g.consumer == "" }

// disposableNames returns system.Harm.Names. A consumer is disposable with its stream.
func (g *group) disposableNames() []string {
	if g.accountID == defaultAccount {
		return []string{g.stream}
	}
	return []string{g.accountName + "/" + g.stream}
}

// longestQuery is the time for which a client may use an ephemeral consumer without counting as its lasting reader.
const longestQuery = time.Minute

// isShortLived reports whether the group is an ephemeral consumer that no client has kept alive for long. An application
// that opens one for each query always has some, so no wait would end them all.
func (g *group) isShortLived() bool {
	if g.isStream() || !g.consumerConfig.isEphemeral() {
		return false
	}

	own := g.replicas[0]
	if own.created.IsZero() {
		return false
	}

	age := own.server.jetStream.Value.Now.Sub(own.created)
	return age <= g.consumerConfig.InactiveThreshold+longestQuery
}

// String names the group for the operator, as in "consumer C of stream S in account A".
func (g *group) String() string {
	text := "stream " + g.stream
	if !g.isStream() {
		text = "consumer " + g.consumer + " of " + text
	}
	if g.accountID != defaultAccount {
		text += " in account " + g.accountName
	}
	return text
}

// leader returns the replica that leads. It returns nil if none does, or if several claim to.
func (g *group) leader() *replica {
	leaders := slices.DeleteFunc(slices.Clone(g.replicas), func(r *replica) bool { return !r.leads() })
	if len(leaders) != 1 {
		return nil
	}
	return leaders[0]
}

// leads reports whether the replica leads its group. A server outside any cluster names no leader.
func (r *replica) leads() bool {
	isStandalone := r.server.info.Value.Cluster.Name == "" && len(r.view.Peers) == 0
	return isStandalone || r.view.Leader == r.server.name()
}

// memberCount returns the number of replicas that the group has now, whether they run or not.
func (g *group) memberCount() int {
	count := len(g.replicas)
	for _, r := range g.replicas {
		others := slices.DeleteFunc(slices.Clone(r.view.Peers), func(p peerInfo) bool { return p.Name == r.server.name() })
		count = max(count, len(others)+1)
	}
	return count
}

func (g *group) stoppingReplicas(q *system.Question) []*replica {
	return slices.DeleteFunc(slices.Clone(g.replicas), func(r *replica) bool { return !q.Stops(r.server.node) })
}

// replicaOn returns the replica of the server with that name, or nil.
func (g *group) replicaOn(name string) *replica {
	at := slices.IndexFunc(g.replicas, func(r *replica) bool { return r.server.name() == name })
	if at < 0 {
		return nil
	}
	return g.replicas[at]
}

// furthestPositions returns how far any replica of each group has come.
func (s *snapshot) furthestPositions() map[groupName]uint64 {
	positions := map[groupName]uint64{}
	for _, g := range s.groups {
		for _, r := range g.replicas {
			positions[g.groupName] = max(positions[g.groupName], r.position)
		}
	}
	return positions
}

// hasReachedWantedPosition reports whether a replica has all that any replica had at the first look. For a
// group that is newer than that look, there is nothing to reach yet.
func (s *snapshot) hasReachedWantedPosition(g *group, r *replica) bool {
	return r.position >= s.wantedPositions[g.groupName]
}

// isCaughtUp reports whether a follower of a group could keep that group going.
//
// For a stream, the follower itself must show that it has the messages. The leader's word is not enough,
// because that is about the raft log, and a replica can lose its messages and keep that log.
func (s *snapshot) isCaughtUp(g *group, peer *peerInfo) bool {
	if !peer.isInContact() {
		return false
	}
	if s.byName(peer.Name) == nil {
		return peer.IsCurrent && !s.hasSilentNode() // tidal cannot ask that server.
	}
	own := g.replicaOn(peer.Name)
	if own == nil {
		return false
	}

	return s.hasReachedWantedPosition(g, own) || (peer.IsCurrent && !g.isStream())
}

func majorityOf(size int) int { return size/2 + 1 }
