package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/roll/internal/system"
)

// CheckHandover implements system.Cluster. It asks the leader to hand over to itself, for which etcd
// checks the user's rights and then does nothing.
func (c *cluster) CheckHandover(ctx context.Context, leader string) error {
	address := c.recipe.Node(leader).Values["url"]
	status, err := c.queries.status(ctx, address)
	if err != nil {
		return err
	}

	err = c.client.moveLeader(ctx, address, status.GetHeader().GetMemberId())
	if errors.Is(err, rpctypes.ErrNotLeader) {
		return nil // The leadership has just moved, and etcd has accepted the user before it said so.
	}
	return err
}

// HandOver implements system.Cluster.
func (c *cluster) HandOver(ctx context.Context, request system.HandoverRequest) error {
	node := request.Leader
	address := c.recipe.Node(node).Values["url"]
	status, err := c.queries.status(ctx, address)
	if err != nil {
		return err
	}
	if status.GetLeader() != status.GetHeader().GetMemberId() {
		return nil
	}

	s := c.observe(ctx, nil)
	if s.stopsOnlyVoter(&system.Question{Nodes: []string{node}, Switchover: request.Switchover}) {
		return nil
	}

	c.observeConnections(ctx, s)
	wanted := successorRequest{stopping: []string{node}, preferred: request.Preferred, switchover: request.Switchover, logsIn: true}
	successor, _, err := c.findSuccessor(ctx, s, wanted)
	if err != nil {
		return err
	}

	formerID := status.GetHeader().GetMemberId()
	return c.recipe.HandOver(ctx, system.Handover{
		Former:    node,
		Successor: successor.node,
		Limit:     system.UsualHandoverLimit,
		Move: func(ctx context.Context) error {
			if moveErr := c.client.moveLeader(ctx, address, successor.id); moveErr != nil {
				return fmt.Errorf("move the leadership to %s: %w", s.nameOf(successor), moveErr)
			}
			return nil
		},
		CheckReturn: func(ctx context.Context) error { return c.checkReturn(ctx, node) },
		MoveBack:    func(ctx context.Context) error { return c.moveLeaderBack(ctx, formerID) },
	})
}

// checkReturn only asks whether a return can work. Raft itself lets no member lead that lacks a committed write.
func (c *cluster) checkReturn(ctx context.Context, former string) error {
	if fault := c.observeMember(ctx, former, c.recipe.Node(former).Values["url"]).fault(); fault != nil {
		return fmt.Errorf("it is unhealthy: %w", fault)
	}
	return nil
}

// moveLeaderBack asks whichever member leads now, because a successor that fails may have lost an election meanwhile.
func (c *cluster) moveLeaderBack(ctx context.Context, formerID uint64) error {
	s := c.observe(ctx, nil)
	at := slices.IndexFunc(s.members, func(m *member) bool { return m.leads() && m.node != "" })
	if at < 0 {
		return errors.New("no node that answers leads")
	}
	return c.client.moveLeader(ctx, c.recipe.Node(s.members[at].node).Values["url"], formerID)
}

// What follows chooses the member that leads next.

// roomForLog is the size of the file that etcd allocates whenever its log grows. A member that cannot do so exits.
const roomForLog = 64 << 20

const (
	questionOfLinks = "whether the members that stay reach each other"
	questionOfDisk  = "whether the disk of the next leader is full"
)

// successorRequest describes the stop of a leader.
type successorRequest struct {
	// stopping has the leader, and the nodes that stop with it.
	stopping []string
	// preferred and switchover are as in system.HandoverRequest.
	preferred  []string
	switchover *system.Switchover
	logsIn     bool
}

// findSuccessor returns the voter that should lead next, or a refusal that says why the most preferred one cannot.
// A healthy voter has just shown that it has applied everything, so it can take over at once.
//
// The snapshot must have the members' connections.
func (c *cluster) findSuccessor(ctx context.Context, s *snapshot, request successorRequest) (*member, []system.Unchecked, error) {
	survivors := slices.DeleteFunc(s.voters(), func(m *member) bool { return slices.Contains(request.stopping, m.node) || !m.isHealthy() })
	slices.SortStableFunc(survivors, func(a, b *member) int {
		return cmp.Compare(system.Rank(request.preferred, a.node), system.Rank(request.preferred, b.node))
	})

	var firstRefusal error
	for _, candidate := range survivors {
		if !request.switchover.Admits(candidate.node) {
			continue
		}

		unchecked, refusal := s.checkReachesAll(candidate, survivors)
		if refusal == nil && request.logsIn && candidate.node != "" {
			var uncheckedDisk []system.Unchecked
			uncheckedDisk, refusal = c.checkHasRoom(ctx, candidate.node)
			unchecked = append(unchecked, uncheckedDisk...)
		}
		if refusal == nil && request.logsIn && candidate.node != "" {
			refusal = c.checkAdmitsApplications(ctx, s, candidate.node)
		}

		if refusal == nil {
			return candidate, unchecked, nil
		}
		firstRefusal = cmp.Or(firstRefusal, refusal)
	}
	if firstRefusal == nil && request.switchover != nil && request.switchover.To != "" {
		firstRefusal = system.Refuse(request.switchover.To+" is no healthy voter", "choose another node; a learner cannot lead until `etcdctl member promote`")
	}
	return nil, nil, cmp.Or(firstRefusal, system.Refuse("no other voter is healthy", "bring the other voters back first"))
}

// checkReachesAll requires a link to each other survivor. Followers talk only to the leader, so a broken link between
// two of them does no harm until one of them leads.
func (s *snapshot) checkReachesAll(candidate *member, survivors []*member) ([]system.Unchecked, error) {
	var unchecked []system.Unchecked
	for _, other := range survivors {
		// tidal reads the metrics only of the recipe's nodes.
		if other == candidate || (candidate.node == "" && other.node == "") {
			continue
		}

		isLinked := slices.Contains(candidate.connectedPeers.Value, other.id) || slices.Contains(other.connectedPeers.Value, candidate.id)
		failure := cmp.Or(candidate.connectedPeers.Err, other.connectedPeers.Err)
		switch {
		case isLinked:
		case failure != nil:
			unchecked = []system.Unchecked{{Question: questionOfLinks, Why: failure}}
		default:
			return nil, system.Refuse(fmt.Sprintf("%s and %s do not reach each other, so neither can lead", s.nameOf(candidate), s.nameOf(other)),
				"mend the network or the firewall between their ports for peers; the members' logs name the error")
		}
	}
	return unchecked, nil
}

func (c *cluster) checkHasRoom(ctx context.Context, node string) ([]system.Unchecked, error) {
	folders, err := c.dataFoldersOf(ctx, node)
	var fullDisk string
	if err == nil {
		fullDisk, err = c.recipe.Machine(node).FullDisk(ctx, roomForLog, folders...)
	}

	if err != nil {
		return []system.Unchecked{{Question: questionOfDisk, Why: err}}, nil //nolint:nilerr // That refuses no stop.
	}
	if fullDisk != "" {
		return nil, system.Refuse(fmt.Sprintf("no member can take over: on %s, %s", node, fullDisk), "free at least 64 MiB there")
	}
	return nil, nil
}

// These patterns match the files that a member keeps open.
const (
	databasePattern = "*/member/snap/db"
	logPattern      = "*.wal"
)

// dataFoldersOf returns the folders of a member's database and of its log, which no client is told.
func (c *cluster) dataFoldersOf(ctx context.Context, node string) ([]string, error) {
	return c.recipe.Machine(node).FoldersOfOpenFiles(ctx, databasePattern, logPattern)
}
