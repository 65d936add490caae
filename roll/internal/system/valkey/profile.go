package valkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// These are the keys of a recipe's values that have more than one reader.
const (
	valueUser          = "user"
	valueVerifyHost    = "verify_host"
	valueVerifyAddress = "verify_address"
)

// Under load, a healthy replica is a little behind at most moments. So tidal looks several times, until
// each replica has what its primary had at the first look.
const (
	maxLooks          = 5
	pauseBetweenLooks = 250 * time.Millisecond
)

// Profile returns the profile for Valkey Cluster.
func Profile() system.Profile {
	return system.Profile{
		Values:      map[string]string{"port": systems.ValkeyClientPort, valueUser: "", valueVerifyHost: "true", valueVerifyAddress: "true"},
		CheckValues: checkValues,
		// The shards decide what may stop, and no count of all nodes says anything about them.
		Quorum:     1,
		LagUnit:    "bytes",
		Handover:   "a failover to a replica that has everything, if its shard keeps a replica",
		Switchover: "The shard's writes wait for a moment, and its subscribers may lose messages.",
		// The operator may accept the stop of a primary that has no replica.
		HandoverIsPartial:  true,
		HasGroups:          true,
		SharesMachines:     true,
		Canary:             describeCanary,
		CanaryEvery:        500 * time.Millisecond,
		PortSettings:       []string{"bind", "port", "tls-port", "cluster-port"},
		Open:               open,
		ReloadCertificates: reloadCertificates,
	}
}

func checkValues(values map[string]string) error {
	if values["host"] == "" {
		return errors.New("host is missing")
	}
	if port, err := strconv.ParseUint(values["port"], 10, 16); err != nil || port == 0 {
		return fmt.Errorf("port is %q: want 1 to 65535", values["port"])
	}
	return cmp.Or(system.CheckBoolean(valueVerifyHost, values), system.CheckBoolean(valueVerifyAddress, values))
}

// cluster implements system.Cluster.
type cluster struct {
	recipe system.Recipe
	// queries is the source of the snapshots. Tests replace it with recorded answers.
	queries queries
	client  *client
	pause   time.Duration // between two looks
	// failoverLimit is the constant of that name, except in tests.
	failoverLimit time.Duration
	history       system.FactHistory
	slots         slotWatch

	// failingOver is held during a failover. A primary votes only once in an epoch, so two failovers at
	// the same time would spoil each other.
	failingOver sync.Mutex
	// lastFailure holds the end of the last failover that has not worked. failingOver guards it.
	lastFailure time.Time

	mu struct {
		sync.Mutex
		// nodesByID has the node of the recipe that last answered under each of Valkey's ids.
		nodesByID map[string]system.Node
		// formerPrimaries has the id of the primary from which each successor has taken over, by the successor's id.
		formerPrimaries map[string]string
		vantage         vantage
	}

	// runningCanary is nil unless a canary has begun.
	runningCanary atomic.Pointer[canary]
}

func open(recipe system.Recipe) system.Cluster {
	connections := &client{recipe: recipe}
	return &cluster{
		recipe:        recipe,
		queries:       connections,
		client:        connections,
		pause:         pauseBetweenLooks,
		failoverLimit: failoverLimit,
		slots:         slotWatch{stillTime: slotsStillTime},
	}
}

// State implements system.Cluster.
func (c *cluster) State(ctx context.Context, id string) system.State {
	n := c.observeNode(ctx, c.recipe.Node(id))
	n.wrongAddress = c.checkAddressOf(ctx, n)

	state := n.state()
	if state.Down != nil || !n.isReplica() {
		return state
	}

	primary, isListed := c.listedNode(n.myself().primaryID)
	state.HasNoLag = !isListed
	if isListed {
		state.Lag = system.Read(c.lagBehind(ctx, n, primary))
	}
	return state
}

// lagBehind returns the bytes that a primary has written, and that its replica had not applied a moment ago.
func (c *cluster) lagBehind(ctx context.Context, replica *node, primary system.Node) (uint64, error) {
	// A primary that hangs must not make its replica look slow too.
	const patience = time.Second
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	answer := c.queries.ask(ctx, primary, commandInfo)[0]
	if answer.Err != nil {
		return 0, fmt.Errorf("its primary %s: %w", primary.ID, answer.Err)
	}
	written := parseFields(answer.Value).number("master_repl_offset")
	return written - min(replica.offset(), written), nil
}

// MayStop implements system.Cluster.
func (c *cluster) MayStop(ctx context.Context, q system.Question) (effects system.Effects, _ error) {
	err := c.lookUntilAccepted(ctx, &q, func(s *snapshot) (err error) {
		effects, err = s.mayStop(&q)
		return err
	})
	return effects, err
}

// lookUntilAccepted calls judge with a new snapshot until it no longer refuses, or the looks are used up. It also goes on
// until the slots have stood still, and until copies agree or their difference has lasted.
func (c *cluster) lookUntilAccepted(ctx context.Context, q *system.Question, judge func(*snapshot) error) error {
	s := c.observe(ctx, q)
	firstOffsets := s.offsets()
	lastAcceptedLook := 0

	for {
		s.firstOffsets = firstOffsets
		s.stillness = c.slots.note(s)
		c.compareSuccessors(ctx, q, s)
		c.askAboutFolders(ctx, q, s)
		err := judge(s)

		if err == nil {
			lastAcceptedLook = s.lookCount()
		}
		_, isRefusal := errors.AsType[*system.RefusalError](err)
		mayPassLater := isRefusal && s.lookCount() < lastAcceptedLook+maxLooks && !s.hasHangingNode()
		isUndecided := err == nil && (s.needsLongerLookAtCopies(q) || s.needsLongerLookAtSlots(q))
		if !mayPassLater && !isUndecided {
			return err
		}
		if !sleep.For(ctx, c.pause) {
			return cmp.Or(err, ctx.Err())
		}

		earlierLooks := append(slices.Clone(s.earlierLooks), s)
		s = c.observe(ctx, q)
		s.earlierLooks = earlierLooks
	}
}

func (c *cluster) rememberNode(valkeyID string, listed system.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.nodesByID == nil {
		c.mu.nodesByID = map[string]system.Node{}
	}
	c.mu.nodesByID[valkeyID] = listed
}

func (c *cluster) listedNode(valkeyID string) (_ system.Node, isListed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	listed, isListed := c.mu.nodesByID[valkeyID]
	return listed, isListed
}
