package patroni

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/kit/duration"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// Profile returns the profile for Patroni.
func Profile() system.Profile {
	return system.Profile{
		Values: map[string]string{
			"scheme":         "http",
			"port":           systems.PatroniAPIPort,
			"url":            "{scheme}://{host}:{port}",
			"member":         "{node}",
			"pg_port":        systems.PostgresPort,
			"pg_user":        "postgres",
			"pg_database":    "postgres",
			"pg_sslmode":     "",
			"catch_up_limit": "3s",

			valueHoldLimit:      "20s",
			valueHoldDrainLimit: "2s",
		},
		CheckValues: checkValues,
		Quorum:      1, // A primary serves alone. The rules decide which replicas it needs.
		LagUnit:     "bytes",
		Version:     normalVersion,
		Handover:    "a switchover, which restarts its PostgreSQL and pauses writes for some seconds",
		Switchover:  "Writes wait for some seconds, and Patroni starts the former primary's PostgreSQL again as a replica.",
		Canary: func(map[string]string) string {
			return "commits messages to the write-ahead log, or only reads in a standby cluster" + system.CanaryFindsLosses
		},
		CanaryEvery:  time.Second,
		PortSettings: []string{"restapi.listen"},
		Open:         open,
	}
}

func checkValues(values map[string]string) error {
	if err := system.CheckURL("url", values["url"]); err != nil {
		return err
	}
	sslModes := []string{"", "disable", "allow", "prefer", "require", "verify-ca", "verify-full"}
	for _, key := range []string{"pg_sslmode", valueClientSSLMode} {
		if !slices.Contains(sslModes, values[key]) {
			return fmt.Errorf("%s is %q: want one of libpq's modes, such as disable, require or verify-full", key, values[key])
		}
	}
	if limit, err := duration.Parse(values["catch_up_limit"]); err != nil || limit <= 0 {
		return fmt.Errorf("catch_up_limit is %q: want a duration above 0; %s", values["catch_up_limit"], duration.Units)
	}
	_, holdErr := readHoldSettings(values)
	return cmp.Or(holdErr, checkAcceptedTopics(values[valueAccepts]))
}

// normalVersion rewrites the number by which Patroni reports a version, and leaves any other text as it is.
func normalVersion(text string) string {
	const firstWithTwoParts = 100000 // PostgreSQL 10
	number, err := strconv.Atoi(text)
	if err != nil || number < firstWithTwoParts {
		return text
	}
	return fmt.Sprintf("%d.%d", number/10000, number%10000)
}

// cluster implements system.Cluster.
type cluster struct {
	recipe system.Recipe
	// queries is the source of the snapshots. Tests replace it with recorded answers.
	queries queries
	client  *client
	// reportTime and promotionPatience are the constants of those names. They are 0 for recorded answers, which never change.
	reportTime, promotionPatience time.Duration

	// witnessed has a key of the type factOnNode for each fact that another member has had at the same time.
	witnessed sync.Map
	// consumersOfLeaders maps the id of a node to a []consumer, because nobody can ask a PostgreSQL that shuts down.
	consumersOfLeaders sync.Map
	pooled             pooledNames
	// routeHasMetPrimary is set once a request through the applications' route has reached a primary.
	routeHasMetPrimary atomic.Bool
	// openSwitchovers counts the requests for a switchover that Patroni has not answered yet.
	openSwitchovers sync.WaitGroup
}

func open(recipe system.Recipe) system.Cluster {
	connections := &client{recipe: recipe}
	return &cluster{recipe: recipe, queries: connections, client: connections, reportTime: reportTime, promotionPatience: promotionPatience}
}

// State implements system.Cluster.
func (c *cluster) State(ctx context.Context, id string) system.State {
	s := c.observeAround(ctx, c.recipe.Node(id))
	own := s.nodes[0]
	state := s.stateOf(own)

	consumers, areKnown := c.lastConsumersOf(id)
	if own.status.Value.State == "stopping" && (len(consumers) > 0 || !areKnown) {
		state.Down = fmt.Errorf("%w; %s", state.Down, adviceForHangingStop(consumers))
	}
	return state
}

// MayStop implements system.Cluster.
func (c *cluster) MayStop(ctx context.Context, q system.Question) (system.Effects, error) {
	return c.observeFor(ctx, &q).mayStop(&q)
}
