package patroni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"tidal/roll/internal/system"
)

// CheckHandover implements system.Cluster. It sends a switchover that names no leader. Patroni checks the
// credentials first, and then refuses that request as incomplete.
func (c *cluster) CheckHandover(ctx context.Context, leader string) error {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	err := c.client.postSwitchover(ctx, newNode(c.recipe.Node(leader)).url, switchoverRequest{})

	answer, isAnswer := errors.AsType[*system.StatusError](err)
	switch {
	case !isAnswer:
		return err
	case answer.Code == http.StatusBadRequest:
		return nil
	case answer.Code == http.StatusUnauthorized:
		return system.Refuse(err.Error(), "export PATRONI_AUTH as USER:PASSWORD of Patroni's restapi.authentication")
	case answer.Code == http.StatusForbidden:
		return system.Refuse(err.Error(), "give the recipe a client certificate, or add this machine to Patroni's restapi.allowlist")
	}
	return err
}

// rulesStayValidFor is the time after which a switchover applies the rules again, for example after a slow hook.
const rulesStayValidFor = 3 * time.Second

// switchover is a change of the leader that the rules permit.
type switchover struct {
	leader, successor *node
	// consumers are the leader's logical consumers, which can make its shutdown hang.
	consumers []consumer
	permitted time.Time
	// request is the one for which the rules were applied.
	request system.HandoverRequest
}

// HandOver implements system.Cluster.
func (c *cluster) HandOver(ctx context.Context, request system.HandoverRequest) error {
	defer c.openSwitchovers.Wait()

	if len(c.recipe.Poolers) > 0 {
		return c.handOverWithHold(ctx, request)
	}

	planned, isNeeded, err := c.planSwitchover(ctx, request)
	if !isNeeded {
		return err
	}
	return c.recipe.HandOver(ctx, c.handoverOf(planned))
}

// planSwitchover chooses the successor of a node, unless that node does not lead or restarts in place. It applies all
// rules again, because a switchover is the one step of a roll that can lose data.
func (c *cluster) planSwitchover(ctx context.Context, request system.HandoverRequest) (_ switchover, isNeeded bool, _ error) {
	id := request.Leader
	state := c.State(ctx, id)
	if state.Down != nil {
		return switchover{}, false, state.Down
	}
	roleIsKnown := state.Role != ""
	if roleIsKnown && !state.Leads {
		return switchover{}, false, nil
	}

	// The checks of the roll have settled which other nodes may be away, and whether commits may hang.
	question := &system.Question{Nodes: []string{id}, LogsIn: true, Switchover: request.Switchover}
	for _, other := range c.recipe.Nodes {
		if other.ID != id {
			question.Excused = append(question.Excused, other.ID)
		}
	}
	s := c.observeFor(ctx, question)
	if err := s.checkRules(question); err != nil {
		return switchover{}, false, err
	}
	leader := s.leader()
	if leader == nil || leader.id != id || s.restartsLeaderInPlace(question) {
		return switchover{}, false, nil
	}

	return switchover{
		leader:    leader,
		successor: s.successor(question, request.Preferred),
		request:   request,
		consumers: s.dependants.Value.logicalConsumers(),
		permitted: time.Now(),
	}, true, nil
}

// confirmSwitchover fails unless the rules still permit a switchover to the same successor, whom a hook may have prepared.
func (c *cluster) confirmSwitchover(ctx context.Context, planned switchover) error {
	if time.Since(planned.permitted) < rulesStayValidFor {
		return nil
	}

	request := planned.request
	request.Preferred = []string{planned.successor.id}

	present, isNeeded, err := c.planSwitchover(ctx, request)
	if err == nil && (!isNeeded || present.successor.entry.Name != planned.successor.entry.Name) {
		return fmt.Errorf("%s is no longer the right successor", planned.successor.name())
	}
	return err
}

func (c *cluster) requestSwitchover(ctx context.Context, planned switchover) error {
	request := switchoverRequest{Leader: planned.leader.entry.Name, Candidate: planned.successor.entry.Name}
	err := c.switchAndAwaitPromotion(ctx, planned, request)
	if err != nil && len(planned.consumers) > 0 {
		return fmt.Errorf("switch over to %s: %w; %s", planned.successor.name(), err, adviceForHangingStop(planned.consumers))
	}
	if err != nil {
		return fmt.Errorf("switch over to %s: %w", planned.successor.name(), err)
	}
	return nil
}

// successor returns the replica that should take over from the leader, or nil. It prefers the leader's equal,
// then one after whose promotion commits go on, then the operator's failover_priority, and then the order of preferred.
func (s *snapshot) successor(q *system.Question, preferred []string) *node {
	candidates := s.candidates(q)
	if len(candidates) == 0 {
		return nil
	}

	missingStandbys := func(n *node) int { return max(0, s.standbysNeeded()-s.standbysRemaining(q, n)) }
	return slices.MinFunc(candidates, func(a, b *node) int {
		return cmp.Or(
			cmp.Compare(s.distanceFromLeader(a), s.distanceFromLeader(b)),
			cmp.Compare(missingStandbys(a), missingStandbys(b)),
			cmp.Compare(b.entry.Tags.FailoverPriority.number(1), a.entry.Tags.FailoverPriority.number(1)),
			cmp.Compare(system.Rank(preferred, a.id), system.Rank(preferred, b.id)),
		)
	})
}

// candidates returns the replicas that stay up, that the operator admits, and that Patroni could promote.
func (s *snapshot) candidates(q *system.Question) []*node {
	return slices.DeleteFunc(s.replicas(), func(n *node) bool {
		return q.Stops(n.id) || !q.Switchover.Admits(n.id) || s.checkCanTakeOver(n) != nil
	})
}

// checkCanTakeOver requires that a replica has everything, and could be promoted at once. It must stream from
// the leader itself, because a primary that shuts down sends the end of its log only to its own standbys.
func (s *snapshot) checkCanTakeOver(replica *node) error {
	if err := s.checkKeepsUp(replica); err != nil {
		return err
	}

	leader := s.leader()
	mustBeSynchronous := s.config.Value.isSynchronous() && !leader.entry.leadsStandbyCluster()
	switch {
	case !replica.mayTakeOver():
		return system.Refuse("the tags of "+replica.name()+" forbid its promotion", "choose another node, or remove its tag nofailover or failover_priority")
	case replica.status.Value.WatchdogFailed:
		return system.Refuse("the watchdog of "+replica.name()+" has failed", "choose another node, or mend its watchdog")
	case !leader.status.Value.streamsTo(replica.entry.Name) || !s.streams(replica):
		return system.Refuse(replica.name()+" does not stream from "+leader.name()+" itself", "choose another node, or remove its tag replicatefrom or nostream")
	case mustBeSynchronous && !replica.entry.isSynchronous():
		return system.Refuse(replica.name()+" is no synchronous standby", "in synchronous mode, Patroni promotes only those; choose one, or raise synchronous_node_count")
	}
	return nil
}

// checkChosenSuccessor says why the node that the operator has chosen cannot take over.
func (s *snapshot) checkChosenSuccessor(q *system.Question) error {
	if !q.IsSwitchover() || q.Switchover.To == "" {
		return nil
	}

	chosen := s.nodeWithID(q.Switchover.To)
	if chosen.entry == nil {
		return system.Refuse(chosen.id+" is down", "bring it back, or choose another node")
	}
	return s.checkCanTakeOver(chosen)
}
