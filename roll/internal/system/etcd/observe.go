package etcd

import (
	"context"
	"errors"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// observe asks every node of the recipe, and then every member that the recipe lacks. If one of the
// nodes in stopping is silent, it also asks the others whether they are still connected to it.
func (c *cluster) observe(ctx context.Context, stopping []string) *snapshot {
	s := &snapshot{members: make([]*member, len(c.recipe.Nodes))}
	var asking sync.WaitGroup
	for i, node := range c.recipe.Nodes {
		asking.Go(func() { s.members[i] = c.observeMember(ctx, node.ID, node.Values["url"]) })
	}
	asking.Wait()

	s.identifySilentNodes()
	s.members = append(s.members, c.observeUnlisted(ctx, s)...)

	stopsSilentNode := slices.ContainsFunc(s.members, func(m *member) bool {
		return !m.answers() && slices.Contains(stopping, m.node)
	})
	if stopsSilentNode {
		c.observeConnections(ctx, s)
	}
	return s
}

// observeMember asks the member at an address. node is its id in the recipe, or "".
func (c *cluster) observeMember(ctx context.Context, node, address string) *member {
	m := &member{node: node, url: address}
	m.status = system.Read(c.queries.status(ctx, address))
	if !m.answers() {
		return m
	}
	m.id = m.status.Value.GetHeader().GetMemberId()

	// A learner answers no other query, and a read through a member without a leader would only hang.
	if m.status.Value.GetIsLearner() {
		return m
	}
	if m.hasLeader() {
		m.readErr = c.queries.readThroughQuorum(ctx, address)
	}
	// The list comes after the read, so that it has every change of members that was committed.
	m.list = system.Read(c.queries.members(ctx, address))
	return m
}

// observeUnlisted asks the members that etcd knows and the recipe does not, at the addresses that they advertise.
func (c *cluster) observeUnlisted(ctx context.Context, s *snapshot) []*member {
	entries := slices.DeleteFunc(slices.Clone(s.entries()), func(entry *pb.Member) bool { return s.byID(entry.GetID()) != nil })
	unlisted := make([]*member, len(entries))
	var asking sync.WaitGroup
	for i, entry := range entries {
		asking.Go(func() { unlisted[i] = c.observeEntry(ctx, entry) })
	}
	asking.Wait()
	return unlisted
}

func (c *cluster) observeEntry(ctx context.Context, entry *pb.Member) *member {
	silent := &member{id: entry.GetID()}
	silent.status.Err = errors.New("it has never started")

	ownScheme := parseURL(c.recipe.Nodes[0].Values["url"]).Scheme
	for _, address := range entry.GetClientURLs() {
		// A password must not travel without TLS only because a member advertises such an address.
		if parseURL(address).Scheme != ownScheme {
			silent.status.Err = errors.New("it advertises no " + ownScheme + " address")
			continue
		}
		m := c.observeMember(ctx, "", address)
		switch {
		case !m.answers():
			silent.status.Err = m.status.Err
		case m.id != entry.GetID():
			silent.status.Err = errors.New("another member answers at its address " + address)
		default:
			return m
		}
	}
	return silent
}

// observeConnections reads from each node that answers which peers it is connected to.
func (c *cluster) observeConnections(ctx context.Context, s *snapshot) {
	var asking sync.WaitGroup
	for i, node := range c.recipe.Nodes {
		m := s.members[i]
		if !m.answers() {
			continue
		}
		asking.Go(func() {
			page, err := c.queries.page(ctx, metricsURL(node.Values))
			m.connectedPeers = system.Read(activePeers(page), err)
		})
	}
	asking.Wait()
}

// activePeers returns the ids of the peers that a member's metrics show as connected.
func activePeers(metrics string) []uint64 {
	activePeer := regexp.MustCompile(`(?m)^etcd_network_active_peers\{.*Remote="([0-9a-f]{1,16})".*\} 1$`)
	var ids []uint64
	for _, found := range activePeer.FindAllStringSubmatch(metrics, -1) {
		id, _ := strconv.ParseUint(found[1], 16, 64) // The pattern admits only such numbers.
		ids = append(ids, id)
	}
	return ids
}

// startTime returns the start of a node's process, which only its metrics tell.
func (c *cluster) startTime(ctx context.Context, node system.Node) (incarnation, metrics string, _ error) {
	page, err := c.queries.page(ctx, metricsURL(node.Values))
	if errors.Is(err, system.ErrTimeout) {
		return "", "", err
	}
	if err != nil {
		return "", "", system.Unknownf("it answers gRPC, but not %v; %s", err, waysToMetrics(node.Values))
	}

	found := regexp.MustCompile(`(?m)^process_start_time_seconds (\S+)$`).FindStringSubmatch(page)
	if found == nil {
		return "", page, system.Unknownf("its metrics have no process_start_time_seconds; give the recipe a probe incarnation")
	}
	seconds, err := strconv.ParseFloat(found[1], 64)
	if err != nil {
		return "", page, system.Unknownf("its process_start_time_seconds is %.40q", found[1])
	}
	return c.incarnations.identify(node.ID, seconds, page), page, nil
}

// waysToMetrics advises an operator whose machine does not get a member's metrics.
func waysToMetrics(values map[string]string) string {
	const forK3s = "k3s and RKE2 serve them only on loopback, unless they have etcd-expose-metrics: true; " +
		"the values are then http_port=2381 and http_scheme=http"
	const byProbe = "Or give the recipe a probe incarnation, as the manual's page on etcd shows"

	if values["port"] == systems.EtcdPeerPort {
		return "that is etcd's usual port for its peers, and the recipe needs the one for clients, usually " + systems.EtcdClientPort
	}
	if values["http_port"] == "" {
		return "if etcd has --listen-client-http-urls or --listen-metrics-urls, set the value http_port, and if needed http_scheme. " + forK3s
	}
	return "this machine must reach that port. " + forK3s + ". " + byProbe
}

// parseURL returns an empty address for an invalid one, which then equals no other.
func parseURL(text string) *url.URL {
	address, err := url.Parse(text)
	if err != nil {
		return &url.URL{}
	}
	return address
}

// incarnations tells a member's restart from a step of its machine's clock, which is usual soon after a boot.
//
// A member reports its start as the time of the boot, in whole seconds, plus hundredths of a second since then. Linux
// calculates the former from the present time. So a step moves the start by whole seconds, whereas a restart nearly always
// changes the hundredths too, and always resets the member's counters.
type incarnations struct {
	mu     sync.Mutex
	byNode map[string]process
}

// process is the latest observation of a member's process.
type process struct {
	incarnation string
	startTime   float64
	// allocations only grows while the process runs. It is 0 if the metrics lack it.
	allocations float64
}

// identify returns the incarnation of the process that has sent some metrics.
func (i *incarnations) identify(node string, startTime float64, metrics string) string {
	now := process{incarnation: strconv.FormatFloat(startTime, 'f', -1, 64), startTime: startTime}
	if found := regexp.MustCompile(`(?m)^go_memstats_mallocs_total (\S+)$`).FindStringSubmatch(metrics); found != nil {
		now.allocations, _ = strconv.ParseFloat(found[1], 64) // Without the number, each change counts as a restart.
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	before, isKnown := i.byNode[node]

	shift := now.startTime - before.startTime
	hasMovedByWholeSeconds := math.Abs(shift-math.Round(shift)) < 0.005
	hasKeptCounting := before.allocations > 0 && now.allocations >= before.allocations
	if isKnown && (shift == 0 || (hasMovedByWholeSeconds && hasKeptCounting)) {
		now.incarnation = before.incarnation
	}

	if i.byNode == nil {
		i.byNode = map[string]process{}
	}
	i.byNode[node] = now
	return now.incarnation
}
