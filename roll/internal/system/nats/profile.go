package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// These are the keys of a recipe's values that have more than one reader.
const (
	valueMonitor        = "monitor"
	valueHandshakeFirst = "handshake_first"
	valueCanaryStream   = "canary_stream"
	valueCanarySubject  = "canary_subject"
)

// Under load, a healthy replica is a little behind at most moments. So tidal looks several times, until
// each replica has what the furthest one had at the first look.
const (
	maxLooks          = 5
	pauseBetweenLooks = 250 * time.Millisecond
)

// timeToGatherQuestions is the time for which a look waits for other questions that can share it.
const timeToGatherQuestions = 20 * time.Millisecond

// Profile returns the profile for NATS.
func Profile() system.Profile {
	return system.Profile{
		Values: map[string]string{
			"port":              systems.NATSClientPort,
			"monitor_port":      systems.NATSMonitorPort,
			"monitor_scheme":    "http",
			valueMonitor:        "{monitor_scheme}://{host}:{monitor_port}",
			valueHandshakeFirst: "false",
			valueCanaryStream:   "",
			valueCanarySubject:  "",
		},
		CheckValues: checkValues,
		// The rules know each quorum of JetStream. Without JetStream, one server is enough.
		Quorum:  1,
		LagUnit: "entries",
		Handover: "the streams of tidal's account have other leaders. Before NATS 2.11, and for all else, " +
			"the server itself hands over as it stops",
		Switchover: "Only the streams of tidal's account move, and their publishers wait for a moment. " +
			"Consumers and JetStream's metadata keep their leaders.",
		HasManyLeaders:    true,
		HandoverIsPartial: true,
		Canary:            describeCanary,
		CanaryEvery:       time.Second,
		PortSettings: []string{
			"listen", "port", "http", "http_port", "https_port", "cluster.listen", "cluster.port", "gateway.listen", "gateway.port",
			"leafnodes.listen", "leafnodes.port", "mqtt.listen", "mqtt.port", "websocket.listen", "websocket.port",
		},
		Open: open,
	}
}

func checkValues(values map[string]string) error {
	if strings.ContainsAny(values[valueCanaryStream], ".*> \t\r\n") {
		return fmt.Errorf("%s is %q: want the name of a stream", valueCanaryStream, values[valueCanaryStream])
	}
	if strings.ContainsAny(values[valueCanarySubject], "*> \t\r\n") {
		return fmt.Errorf("%s is %q: want a subject without wildcards", valueCanarySubject, values[valueCanarySubject])
	}
	return errors.Join(system.CheckURL(valueMonitor, values[valueMonitor]), system.CheckBoolean(valueHandshakeFirst, values))
}

// cluster implements system.Cluster.
type cluster struct {
	recipe system.Recipe
	// fetch returns a page of a monitoring port. Tests replace it with recorded answers.
	fetch func(ctx context.Context, address string) ([]byte, error)
	// logIn tries tidal's login on the port for clients. Tests replace it too.
	logIn func(ctx context.Context, node system.Node) error
	pause time.Duration // between two looks
	// gathering is timeToGatherQuestions, except in tests.
	gathering time.Duration

	looks     lookQueue
	history   system.FactHistory
	creations creationTimes
	losses    lossMemory
	stores    storeHistory
	rights    rightsMemory
}

func open(recipe system.Recipe) system.Cluster {
	fetch := func(ctx context.Context, address string) ([]byte, error) { return fetchPage(ctx, &recipe, address) }
	logIn := func(ctx context.Context, node system.Node) error { return tryLogin(ctx, &recipe, node) }
	return &cluster{recipe: recipe, fetch: fetch, logIn: logIn, pause: pauseBetweenLooks, gathering: timeToGatherQuestions}
}

// State implements system.Cluster.
func (c *cluster) State(ctx context.Context, id string) system.State {
	node := c.recipe.Node(id)
	server := c.observeServer(ctx, node, pageOfLedStreams)
	for look := 1; look < maxLooks && server.saysItIsBehind() && sleep.For(ctx, c.pause); look++ {
		server = c.observeServer(ctx, node, pageOfLedStreams)
	}

	state := server.state()
	if state.Down != nil {
		return state
	}
	if server.saysItIsBehind() {
		state.NotReady = c.withWayOnIfAnotherServerIsDown(ctx, id, state.NotReady)
	}

	state.NodesNeeded = server.nodesNeeded(len(c.recipe.Nodes))

	groups := readPage[raftGroups](ctx, c, node, "/raftz")
	state.Lag = system.Read(groups.Value.unapplied(), groups.Err)
	state.HasNoLag = groups.Err == nil && len(groups.Value) == 0
	return state
}

// withWayOnIfAnotherServerIsDown adds advice to the fault of a server that is behind. A group in memory may elect no leader
// until all of its servers run, so a roll that repairs two servers would wait for the first one for ever.
func (c *cluster) withWayOnIfAnotherServerIsDown(ctx context.Context, id string, fault error) error {
	// This is only advice, so a server that hangs must not hold up the state for long.
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	for _, other := range c.recipe.Nodes {
		if other.ID == id {
			continue
		}
		if err := c.readServerInfo(ctx, other).Err; err != nil && !system.IsUnknown(err) {
			return fmt.Errorf("%w; it may stay so while %s is down: end a paused roll with `tidal roll abort`, and run `tidal roll --only %s`",
				fault, other.ID, other.ID)
		}
	}
	return fault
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
// while replicas differ, until they agree or the difference has lasted.
func (c *cluster) lookUntilAccepted(ctx context.Context, q *system.Question, judge func(*snapshot) error) error {
	s := c.observe(ctx)
	belongingsByNode := map[string]*belongings{}
	firstPositions := s.furthestPositions()
	copies := copyHistory{}
	lookLimit := maxLooks

	for look := 1; ; look++ {
		copies.note(s.groups)
		s.lookCount = look
		s.copies = copies
		s.belongings = belongingsByNode
		s.wantedPositions = firstPositions
		c.askForBelongings(ctx, q, s)
		err := judge(s)

		// The further looks of a comparison must not turn a passing hiccup of a busy server into a refusal.
		if err == nil {
			lookLimit = system.LooksAtADifference
		}
		_, isRefusal := errors.AsType[*system.RefusalError](err)
		mayPassLater := isRefusal && look < lookLimit && !s.hasHangingServer()
		isUndecided := err == nil && look < system.LooksAtADifference && len(s.differences(q)) > 0
		if !mayPassLater && !isUndecided {
			return err
		}
		if !sleep.For(ctx, c.pause) {
			return cmp.Or(err, ctx.Err())
		}
		s = c.observe(ctx)
	}
}
