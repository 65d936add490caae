package nats

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"tidal/node/kit/clip"
	"tidal/roll/internal/system"
)

// snapshot holds the answers of all nodes of the recipe.
type snapshot struct {
	servers []*server
	// groups has the streams and consumers. Each stream comes before its consumers.
	groups []*group
	// wantedPositions says how far a replica of each group must have come to count as caught up.
	wantedPositions map[groupName]uint64

	// These are shared by the looks of one question, of which this is number lookCount.
	lookCount  int
	copies     copyHistory
	belongings map[string]*belongings
}

func newSnapshot(servers []*server) *snapshot {
	return &snapshot{servers: servers, groups: groupsOf(servers)}
}

// server holds the answers of one node. If info has an error, the other readings are empty.
type server struct {
	node      string
	info      system.Reading[serverInfo]
	health    system.Reading[healthInfo]
	jetStream system.Reading[jetStreamInfo]
	routes    system.Reading[routeList]
	// removedAccounts still have streams, although no server knows them. health and jetStream leave them out.
	removedAccounts []string
}

func (s *server) answers() bool { return s.info.Err == nil }

// name returns the name by which the other servers know this one.
func (s *server) name() string { return s.info.Value.Name }

// fault says why a server does not do its job, or returns nil.
func (s *server) fault() error {
	if err := cmp.Or(s.info.Err, s.health.Err, s.jetStream.Err); err != nil {
		return err
	}
	if s.health.Value.Status != "ok" {
		return errors.New(cmp.Or(s.health.Value.Error, "its /healthz does not say ok"))
	}
	return nil
}

func (s *server) isHealthy() bool { return s.fault() == nil }

// saysItIsBehind reports whether /healthz finds a group that is not current. Under writes, a healthy server says so for
// an instant now and then.
func (s *server) saysItIsBehind() bool {
	return strings.Contains(s.health.Value.Error, "is not current")
}

// canBeCountedOn reports whether the server will still be there while others restart.
func (s *server) canBeCountedOn(q *system.Question) bool {
	return !q.Stops(s.node) && !q.Excuses(s.node) && !s.isLeaving()
}

// isLeaving reports whether the server is in lame duck mode. NATS 2.9 goes on replicating then, and shows that mode only
// in its closed port for clients.
func (s *server) isLeaving() bool {
	return strings.Contains(s.health.Value.Error, "failed to be ready for connections")
}

func (s *server) hangs() bool { return errors.Is(s.info.Err, system.ErrTimeout) }

// meta returns the server's view of JetStream's metadata, or nil if it is no voter.
func (s *server) meta() *raftView { return s.jetStream.Value.Meta }

func (s *server) leadsMeta() bool { return s.meta() != nil && s.meta().Leader == s.name() }

// voterCount returns the size of the metadata, as its leader knows it.
func (s *server) voterCount() int { return max(s.meta().Size, len(s.meta().Peers)+1) }

// ledStreams returns the names of the streams that this server leads, and that another one could lead.
func (s *server) ledStreams() []string {
	var names []string
	for _, account := range s.jetStream.Value.Accounts {
		for i := range account.Streams {
			if stream := &account.Streams[i]; stream.View.Leader == s.name() && len(stream.View.Peers) > 0 {
				names = append(names, stream.Name)
			}
		}
	}
	return names
}

func (s *server) state() system.State {
	if !s.answers() {
		return system.State{Down: s.info.Err}
	}

	// The beginning of the random id is enough to tell two starts apart.
	const incarnationLength = 12
	id := s.info.Value.ID

	return system.State{
		Incarnation: system.Read(id[:min(len(id), incarnationLength)], nil),
		NotReady:    s.fault(),
		Version:     s.info.Value.Version,
		// Only publishers feel a change of leader, so the leaders of streams are the ones that go last.
		Leads: len(s.ledStreams()) > 0,
		Role:  s.role(),
	}
}

// nodesNeeded returns system.State.NodesNeeded. With more than three servers, that depends on where each stream is.
func (s *server) nodesNeeded(serverCount int) int {
	switch {
	case s.jetStream.Err != nil:
		return 0
	case s.jetStream.Value.IsDisabled:
		return 1
	case serverCount <= 3:
		return serverCount/2 + 1
	}

	return 0
}

func (s *server) role() string {
	leadsStream := len(s.ledStreams()) > 0
	switch {
	case s.jetStream.Err != nil:
		return "unknown"
	case s.leadsMeta() && leadsStream:
		return "leader"
	case s.leadsMeta():
		return "meta leader"
	case leadsStream:
		return "stream leader"
	case s.jetStream.Value.IsDisabled:
		return "no JetStream"
	}
	return "follower"
}

// answering returns the servers that answer.
func (s *snapshot) answering() []*server {
	return slices.DeleteFunc(slices.Clone(s.servers), func(each *server) bool { return !each.answers() })
}

// hasSilentNode reports whether a node of the recipe does not answer. Its server's name is then unknown, so any peer that
// tidal cannot ask may be that node. Such a peer must not be counted on, because a server that has just died still looks
// current to its leaders.
func (s *snapshot) hasSilentNode() bool { return len(s.answering()) < len(s.servers) }

// stopping returns the servers that answer and would stop.
func (s *snapshot) stopping(q *system.Question) []*server {
	return slices.DeleteFunc(s.answering(), func(each *server) bool { return !q.Stops(each.node) })
}

// byName returns the server that answers under that name, or nil.
func (s *snapshot) byName(name string) *server {
	at := slices.IndexFunc(s.servers, func(each *server) bool { return each.answers() && each.name() == name })
	if at < 0 {
		return nil
	}
	return s.servers[at]
}

func (s *snapshot) hasServerID(id string) bool {
	return slices.ContainsFunc(s.servers, func(each *server) bool { return each.info.Value.ID == id })
}

// describe returns the operator's name for a server that its peers know under name.
func (s *snapshot) describe(name string) string {
	if listed := s.byName(name); listed != nil {
		return listed.node
	}
	const longestName = 60
	return "server " + clip.To(name, longestName)
}

func (s *snapshot) hasHangingServer() bool { return slices.ContainsFunc(s.servers, (*server).hangs) }

// metaLeader returns the listed server that leads the metadata, or nil.
func (s *snapshot) metaLeader() *server {
	at := slices.IndexFunc(s.servers, (*server).leadsMeta)
	if at < 0 {
		return nil
	}
	return s.servers[at]
}

// strangers describes the running servers that the nodes are in contact with, and that do not answer as
// a node of the recipe.
func (s *snapshot) strangers() []string {
	var names []string
	if leader := s.metaLeader(); leader != nil {
		for _, peer := range leader.meta().Peers {
			if peer.isInContact() && s.byName(peer.Name) == nil {
				names = append(names, s.describe(peer.Name))
			}
		}
	}

	// The routes also show a server that hangs or has no JetStream, but NATS 2.9 does not tell its name.
	if len(names) == 0 {
		names = s.unlistedEndsOfRoutes()
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (s *snapshot) unlistedEndsOfRoutes() []string {
	var names []string
	for _, each := range s.answering() {
		for _, route := range each.routes.Value.Routes {
			if !s.hasServerID(route.RemoteID) {
				names = append(names, s.describe(cmp.Or(route.RemoteName, "(unnamed)")))
			}
		}
	}
	return names
}
