package patroni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// stateOf describes a node.
func (s *snapshot) stateOf(n *node) system.State {
	if !n.answers() {
		return system.State{Down: n.status.Err}
	}
	status := &n.status.Value
	if !status.isRunning() {
		return system.State{Down: fmt.Errorf("the state of PostgreSQL is: %s", status.State)}
	}

	state := system.State{
		Incarnation: system.Read(status.StartTime, nil),
		Version:     normalVersion(strconv.Itoa(status.ServerVersion)),
		Leads:       status.isPrimary(),
	}
	switch unknownRole := n.checkKnowsRole(); {
	case unknownRole != nil:
		state.NotReady = unknownRole
		state.Lag.Err = unknownRole
	case n.list.Err != nil:
		state.NotReady = system.Unknownf("Patroni does not list its members: %v", n.list.Err)
		state.Lag.Err = state.NotReady
	case n.entry == nil:
		state.NotReady = errors.New("Patroni lists no such member; if it has another name, set the node's key member") //nolint:staticcheck // a name
		state.Lag.Err = state.NotReady
	case n.entry.holdsLock():
		state.Leads = true
		state.HasNoSuccessor = !s.listsPossibleSuccessor()
		state.NotReady = s.leaderFault(n)
		state.NodesNeeded = s.nodesNeeded()
	default:
		state.IsOutsideQuorum = n.database.Value.IsDelayed
		state.NotReady = s.replicaFault(n)
		state.Lag = s.lagReading(n)
	}

	if n.entry != nil {
		state.Role = strings.ReplaceAll(n.entry.Role, "_", " ")
	}
	return state
}

// nodesNeeded returns the leader's system.State.NodesNeeded. No count says enough if some members may not take over.
func (s *snapshot) nodesNeeded() int {
	hasRestriction := func(entry memberEntry) bool { return entry.Tags.forbidFailover() || entry.Tags.forbidSync() }
	if s.config.Err != nil || s.database.Err != nil || s.leader() == nil || slices.ContainsFunc(s.list.Members, hasRestriction) {
		return 0
	}

	return 1 + s.standbysNeeded()
}

func (s *snapshot) lagReading(replica *node) system.Reading[uint64] {
	leader := s.leader()
	if leader == nil || !leader.isRunning() {
		return system.Reading[uint64]{Err: system.Unknownf("no leader reports its position")}
	}
	return system.Read(s.lagOf(replica), nil)
}

// leaderFault returns why a leader that runs does not do its job, or nil if it does.
func (s *snapshot) leaderFault(leader *node) error {
	if s.config.Err != nil {
		return system.Unknownf("Patroni does not show its settings: %v", s.config.Err)
	}
	if leader.entry.leadsStandbyCluster() {
		return s.standbyLeaderFault()
	}

	status := &leader.status.Value
	if !status.isPrimary() {
		return errors.New("it is listed as the leader, but is no primary: it is not promoted yet, or has lost its configuration store")
	}
	if s.config.Value.isStrict() && !slices.ContainsFunc(status.Senders, sender.confirmsCommits) {
		return errors.New("its commits hang, because strict mode finds no synchronous standby")
	}
	return nil
}

func (s *snapshot) standbyLeaderFault() error {
	// Without a host, the standby cluster is fed from an archive, whose progress nothing shows.
	if !s.config.Value.StandbyCluster.Host.isSet() {
		return nil
	}
	if s.database.Err != nil {
		return system.Unknownf("its PostgreSQL does not answer: %v", s.database.Err)
	}
	if !s.database.Value.ReceivesLog {
		return errors.New("it does not stream from the source of the standby cluster")
	}
	return nil
}

// replicaFault returns why a replica that runs does not replicate, or nil if it does.
func (s *snapshot) replicaFault(replica *node) error {
	status := &replica.status.Value
	if status.isPrimary() {
		return errors.New("it is a primary without the leader lock")
	}
	leader := s.leader()
	if leader == nil {
		return errors.New("no member leads")
	}
	if s.streams(replica) {
		return nil
	}
	if why := s.divergence(replica); why != "" {
		return fmt.Errorf("it has diverged from the leader: %s; %s", why, divergenceRemedy)
	}

	// After its start, a delayed replica connects only once it has replayed the log that it has already.
	// That takes as long as its delay, which may be hours.
	if replica.database.Value.IsDelayed {
		return nil
	}
	if replica.mayDoWithoutStreaming() && status.ReplicationState == "in archive recovery" {
		return s.archiveReaderFault(replica)
	}
	if replica.database.Err != nil {
		return system.Unknownf("it does not stream, and its PostgreSQL cannot say whether it is delayed: %v", replica.database.Err)
	}

	for _, source := range []*node{leader, s.nodeOf(replica.entry.Tags.ReplicateFrom.text())} {
		if source != nil && !source.answers() {
			return system.Unknownf("%s cannot say whether it streams: %v", source.name(), source.status.Err)
		}
	}
	return errors.New("it does not stream; its log of PostgreSQL has the cause")
}

// archiveReaderFault fails if a replica gets nothing from the archive. Patroni's "in archive recovery" says only that
// it has a restore_command. Such a replica always lacks the segment of the log that the leader is writing, and for
// some seconds the one before.
func (s *snapshot) archiveReaderFault(replica *node) error {
	const (
		segmentsInTransit = 2
		patience          = 30 * time.Second
	)
	database := &replica.database.Value
	replayAge := time.Duration(database.ReplayAgeSeconds) * time.Second
	lag := s.lagOf(replica)

	if replayAge > patience && lag > segmentsInTransit*database.SegmentBytes {
		return fmt.Errorf("it does not stream, and the archive leaves it %d bytes behind; its log of PostgreSQL has the cause", lag)
	}
	return nil
}

// UnlistedMembers implements system.Cluster.
func (c *cluster) UnlistedMembers(ctx context.Context) ([]system.Member, error) {
	s := c.observeMembers(ctx, nil)
	if !slices.ContainsFunc(s.nodes, (*node).hasList) {
		return nil, errors.New("no node lists the members")
	}

	// A silent node that Patroni knows by another name and address may be any of the silent members.
	hasUnidentifiedNode := slices.ContainsFunc(s.nodes, func(n *node) bool { return n.entry == nil })

	var unlisted []system.Member
	for _, n := range s.nodes {
		mayBeListed := n.id != "" || (hasUnidentifiedNode && !n.answers())
		if !mayBeListed {
			api := parseURL(n.url)
			unlisted = append(unlisted, system.Member{Name: n.entry.Name, Host: api.Hostname(), Port: api.Port()})
		}
	}

	slices.SortFunc(unlisted, func(a, b system.Member) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Port, b.Port))
	})
	return unlisted, nil
}

const (
	defaultTTL           = 30 // seconds
	storeContactInterval = 500 * time.Millisecond
	// timesForWholeCycle counts values of dcs_last_seen: one from before the wait, and one for each end of a cycle.
	timesForWholeCycle = 3
)

// AwaitStoreContact implements system.StoreClient.
//
// Each cycle of a leader reads the store, which sets dcs_last_seen, and then renews the lock or demotes. The
// read may come from a cache, so only a leader that begins the next cycle too has shown that it can write.
// The page /cluster also sets that time, and is therefore not read here.
func (c *cluster) AwaitStoreContact(ctx context.Context, leader string) error {
	address := newNode(c.recipe.Node(leader)).url

	// A member that has lost its store may not show its settings, and the defaults then limit the wait.
	config := readPage[dynamicConfig](ctx, c.queries, address+"/config").Value
	limit := time.Duration(config.TTL.number(defaultTTL)+config.LoopWait.number(defaultLoopWait)) * time.Second
	deadline := time.Now().Add(limit)

	timesOfContact := map[int64]bool{}
	for {
		status := c.readStatus(ctx, address)
		if status.Err == nil {
			if !status.Value.actsAsLeader() {
				return errors.New("has stopped leading")
			}
			timesOfContact[status.Value.StoreLastSeen] = true
		}
		if len(timesOfContact) >= timesForWholeCycle {
			return nil
		}

		if time.Now().Before(deadline) && sleep.For(ctx, storeContactInterval) {
			continue
		}
		if status.Err != nil {
			return fmt.Errorf("does not answer: %w", status.Err)
		}
		return fmt.Errorf("has not shown within %s that it reaches its configuration store", limit)
	}
}

func (s *memberStatus) actsAsLeader() bool {
	return s.isPrimary() || s.Role == "standby_leader"
}
