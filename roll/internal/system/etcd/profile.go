package etcd

import (
	"cmp"
	"context"
	"math"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe/probed"
)

// Profile returns the profile for etcd.
func Profile() system.Profile {
	return system.Profile{
		Values: map[string]string{
			"scheme":      "http",
			"port":        systems.EtcdClientPort,
			"url":         "{scheme}://{host}:{port}",
			"http_scheme": "",
			"http_port":   "",
		},
		CheckValues:  checkValues,
		LagUnit:      "entries",
		Handover:     "it has handed its leadership to another member",
		Switchover:   "Writes wait for a moment, and etcd renews all leases.",
		Canary:       func(map[string]string) string { return "writes the key " + canaryKey + system.CanaryFindsLosses },
		CanaryEvery:  500 * time.Millisecond,
		PortSettings: []string{"listen-client-urls", "listen-client-http-urls", "listen-metrics-urls", "listen-peer-urls"},
		Open:         open,
	}
}

func checkValues(values map[string]string) error {
	if err := system.CheckURL("url", values["url"]); err != nil {
		return err
	}
	return system.CheckURL("the address from http_scheme and http_port", metricsURL(values))
}

// cluster implements system.Cluster.
type cluster struct {
	recipe system.Recipe
	// queries is the source of the snapshots. Tests replace it with recorded answers.
	queries queries
	client  *client

	incarnations incarnations

	comparisons      singleflight.Group // joins the concurrent comparisons of the members' data
	latestComparison atomic.Pointer[comparison]
}

func open(recipe system.Recipe) system.Cluster {
	connections := &client{recipe: recipe}
	return &cluster{recipe: recipe, queries: connections, client: connections}
}

// State implements system.Cluster.
func (c *cluster) State(ctx context.Context, id string) system.State {
	node := c.recipe.Node(id)
	member := c.observeMember(ctx, node.ID, node.Values["url"])
	state := member.state(len(c.recipe.Nodes))
	if state.Down != nil {
		state.IsOutsideQuorum = c.isListedAsLearner(ctx, member)
		return state
	}

	incarnation, metrics, err := c.startTime(ctx, node)
	state.Incarnation = system.Read(incarnation, err)

	// etcd compares the size of its file with the quota, and not the part of it that is in use.
	state.Database = &probed.Database{Bytes: member.status.Value.GetDbSize()}
	if quota, isShown := quotaIn(metrics); isShown && quota != math.MaxInt64 {
		state.Database.QuotaBytes = quota
	}

	return state
}

func metricsURL(values map[string]string) string { return httpURL(values, "metrics") }

// httpURL returns the address of one of a node's pages. By default they share the port of its clients.
func httpURL(values map[string]string, path string) string {
	address := parseURL(values["url"])
	address.Scheme = cmp.Or(values["http_scheme"], address.Scheme)
	if port := values["http_port"]; port != "" {
		address.Host = net.JoinHostPort(address.Hostname(), port)
	}
	return address.JoinPath(path).String()
}
