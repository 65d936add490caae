package valkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

const (
	// failoverLimit is a little above the 5 s after which Valkey gives a failover up.
	failoverLimit    = 7 * time.Second
	failoverInterval = 50 * time.Millisecond

	// failoverBackoff is the pause after a failover that has not worked. Each attempt holds the shard's writes
	// for 5 s, so a quick repeat would hurt its clients.
	failoverBackoff = 30 * time.Second

	// redirectTime is the time for which a former primary goes on running. Clients learn of a failover
	// only from its redirections.
	redirectTime = 2 * time.Second
)

// CheckHandover implements system.Cluster. It sends each replica a failover with an invalid option. Valkey
// checks the user's rights, which each node has of its own, and then refuses the syntax.
func (c *cluster) CheckHandover(ctx context.Context, _ string) error {
	for _, n := range c.observe(ctx, &system.Question{}).nodes {
		if !n.isReplica() {
			continue
		}
		err := c.sendFailover(ctx, n.Node, "tidal-checks-its-rights")
		if isRefusal(err, "NOPERM") || isRefusal(err, "ERR unknown") {
			return system.Refuse(fmt.Sprintf("%s refuses CLUSTER FAILOVER: %v", n.ID, err), "give the user +cluster|failover on every node")
		}
		if !isRefusal(err, "ERR syntax") {
			return fmt.Errorf("%s: %w", n.ID, cmp.Or(explain(ctx, err), errors.New("it accepts an invalid CLUSTER FAILOVER")))
		}
	}
	return nil
}

func (c *cluster) sendFailover(ctx context.Context, replica system.Node, options ...string) error {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	return c.client.withConnection(ctx, replica, func(connection redis.Conn) error {
		_, err := send(ctx, connection, slices.Concat([]string{"CLUSTER", "FAILOVER"}, options)...)
		return err
	})
}

// HandOver implements system.Cluster. Only a preferred node takes over. If there is none, the primary
// stays one, and the rules then decide whether it may stop like that.
func (c *cluster) HandOver(ctx context.Context, request system.HandoverRequest) error {
	c.failingOver.Lock()
	defer c.failingOver.Unlock()

	successor, err := c.chooseSuccessor(ctx, request)
	if err != nil || successor == nil {
		return err
	}
	if time.Since(c.lastFailure) < failoverBackoff {
		return errNotTakenOver(successor)
	}

	former := &node{Node: c.recipe.Node(request.Leader)}
	return c.recipe.HandOver(ctx, system.Handover{
		Former:      former.ID,
		Successor:   successor.ID,
		Limit:       system.UsualHandoverLimit,
		Move:        func(ctx context.Context) error { return c.failOver(ctx, former.ID, successor) },
		CheckReturn: func(ctx context.Context) error { return c.checkReturn(ctx, former.Node, successor.valkeyID) },
		MoveBack:    func(ctx context.Context) error { return c.failOver(ctx, successor.ID, former) },
	})
}

// checkReturn requires that the former primary replicates its successor. A plain failover then brings it every write.
func (c *cluster) checkReturn(ctx context.Context, former system.Node, successorID string) error {
	replica := c.observeNode(ctx, former)
	if fault := replica.fault(); fault != nil {
		return fmt.Errorf("it is not ready: %w", fault)
	}
	if !replica.isReplica() || replica.myself().primaryID != successorID {
		return errors.New("it is no replica of its successor")
	}
	return nil
}

func (c *cluster) failOver(ctx context.Context, id string, successor *node) error {
	// The plain form loses nothing: the primary holds its writes until the replica has them all.
	if err := c.sendFailover(ctx, successor.Node); err != nil {
		return fmt.Errorf("ask %s to take over: %w", successor.ID, explain(ctx, err))
	}
	if !c.awaitDemotion(ctx, id) {
		c.lastFailure = time.Now()
		return errNotTakenOver(successor)
	}
	c.rememberHandover(id, successor.ID)

	sleep.For(ctx, redirectTime)
	return nil
}

func (c *cluster) rememberHandover(former, successor string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.formerPrimaries == nil {
		c.mu.formerPrimaries = map[string]string{}
	}
	c.mu.formerPrimaries[successor] = former
}

// hasHandedOver reports whether this process has moved a shard from one node to the other.
func (c *cluster) hasHandedOver(former, successor *node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.formerPrimaries[successor.ID] == former.ID
}

func errNotTakenOver(successor *node) error {
	return fmt.Errorf("%s has not taken over, and its log says why; tidal tries again every %s", successor.ID, failoverBackoff)
}

// chooseSuccessor returns nil if the node holds no slots, or if preferred is empty.
func (c *cluster) chooseSuccessor(ctx context.Context, request system.HandoverRequest) (successor *node, _ error) {
	id, preferred := request.Leader, request.Preferred

	// The checks of the roll have settled which other nodes may be away.
	q := &system.Question{Nodes: []string{id}, LogsIn: true, IsHandover: true, Switchover: request.Switchover}
	for _, other := range c.recipe.Nodes {
		if other.ID != id && !slices.Contains(preferred, other.ID) {
			q.Excused = append(q.Excused, other.ID)
		}
	}

	err := c.lookUntilAccepted(ctx, q, func(s *snapshot) (err error) {
		primary := s.stopping(q)[0]
		if !primary.answers() || !primary.myself().holdsSlots() || len(preferred) == 0 {
			return primary.silence
		}
		if err = cmp.Or(s.checkCopiesAgree(q), s.checkSlotsStandStill(q, primary)); err != nil {
			return err
		}
		successor, err = s.successorOf(q, primary, preferred)
		return err
	})
	return successor, err
}

// awaitDemotion reports whether a primary has become a replica within failoverLimit. Valkey tells of a
// failover that it has given up only in its log.
func (c *cluster) awaitDemotion(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.failoverLimit)
	defer cancel()

	for sleep.For(ctx, failoverInterval) {
		if c.observeNode(ctx, c.recipe.Node(id)).isReplica() {
			return true
		}
	}
	return false
}

// What follows finds a resharding between two of its slots, when no node shows an open one.

// slotsStillTime is the time for which the slots must have stood still before a primary stops.
const slotsStillTime = 3 * time.Second

// slotWatch remembers how the slots were divided among the shards. It is safe for concurrent use.
type slotWatch struct {
	// stillTime is slotsStillTime, except in tests.
	stillTime time.Duration

	mu       sync.Mutex
	division string
	// since is the time of the first look that has shown the division. hasChanged is set if an earlier one showed another.
	since      time.Time
	hasChanged bool
}

// slotStillness is the state of a slotWatch at one look.
type slotStillness struct{ isProven, hasMovedLately bool }

// note takes the division from a look.
func (w *slotWatch) note(s *snapshot) slotStillness {
	division := s.divisionOfSlots()

	w.mu.Lock()
	defer w.mu.Unlock()
	if division != w.division && division != "" {
		w.hasChanged = w.division != ""
		w.division = division
		w.since = time.Now()
	}

	isProven := time.Since(w.since) >= w.stillTime
	return slotStillness{isProven: isProven, hasMovedLately: w.hasChanged && !isProven}
}

// divisionOfSlots leaves out the owners, so that a failover is no change. It covers all shards, because a rebalancing
// turns from one to the next.
func (s *snapshot) divisionOfSlots() string {
	var shards []string
	for _, e := range s.entries() {
		if e.holdsSlots() {
			shards = append(shards, fmt.Sprint(e.slots))
		}
	}
	slices.Sort(shards)
	return strings.Join(shards, " ")
}

// checkSlotsStandStill refuses the stop of a primary if any look has shown a resharding.
func (s *snapshot) checkSlotsStandStill(q *system.Question, primary *node) error {
	if q.IsLastLook {
		return nil // A resharding is no damage.
	}

	for _, look := range append(slices.Clone(s.earlierLooks), s) {
		if seen := look.byID(primary.valkeyID); seen != nil {
			if err := look.checkNoSlotMoves(seen); err != nil {
				return err
			}
		}
	}

	if s.stillness.hasMovedLately {
		return system.RefuseForNow("slots have moved between the shards in the last seconds", "wait until the resharding has finished")
	}
	return nil
}

// needsLongerLookAtSlots reports whether it is too early to say that the slots stand still. Only a plan waits for the
// whole time, and the search for damage takes a second look.
func (s *snapshot) needsLongerLookAtSlots(q *system.Question) bool {
	if s.stillness.isProven || q.IsLastLook || len(s.stoppingPrimaries(q)) == 0 {
		return false
	}
	return q.LogsIn || len(s.earlierLooks) == 0
}
