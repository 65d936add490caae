package patroni

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// catchUpInterval is the pause between two looks at a replica that has not caught up yet.
const catchUpInterval = 100 * time.Millisecond

// observe asks all members, and gives the replicas time to reach the position that the leader has reported.
func (c *cluster) observe(ctx context.Context, stopping []string) *snapshot {
	s := c.observeMembers(ctx, stopping)
	leader := s.leader()
	if leader == nil || !leader.isRunning() {
		return s
	}

	var asking sync.WaitGroup
	asking.Go(func() { s.config = readPage[dynamicConfig](ctx, c.queries, leader.url+"/config") })
	asking.Go(func() { s.database = system.Read(c.readDatabase(ctx, leader.server)) })
	asking.Wait()
	c.awaitReplicas(ctx, s)
	c.observeHistory(ctx, s)

	if leader.id != "" {
		s.acceptedTopics = wordsOf(c.recipe.Node(leader.id).Values[valueAccepts])
		s.localSettings = wordsOf(strings.ToLower(c.recipe.Node(leader.id).Values[valueLocalSettings]))
	}
	return s
}

func (c *cluster) observeHistory(ctx context.Context, s *snapshot) {
	if slices.ContainsFunc(s.replicas(), s.mayHaveDiverged) {
		s.history = readPage[[][]setting](ctx, c.queries, s.leader().url+"/history")
	}
}

func (c *cluster) catchUpLimit() time.Duration {
	limit, _ := duration.Parse(c.recipe.Nodes[0].Values["catch_up_limit"]) // checkValues has accepted it.
	return limit
}

// observeMembers asks every node of the recipe and every member that the recipe lacks. If one of the nodes in
// stopping is silent, it also tries the PostgreSQL of that node.
func (c *cluster) observeMembers(ctx context.Context, stopping []string) *snapshot {
	s := &snapshot{nodes: make([]*node, len(c.recipe.Nodes))}
	var asking sync.WaitGroup
	for i, described := range c.recipe.Nodes {
		asking.Go(func() {
			n := c.observeNode(ctx, described)
			if !n.answers() && slices.Contains(stopping, n.id) {
				n.database = system.Read(c.readDatabase(ctx, n.server))
			}
			s.nodes[i] = n
		})
	}
	asking.Wait()

	at := slices.IndexFunc(s.nodes, (*node).hasList)
	if at < 0 {
		return s
	}
	s.list = s.nodes[at].list.Value
	for i, described := range c.recipe.Nodes {
		n := s.nodes[i]
		asking.Go(func() { n.entry = c.entryOf(ctx, described, n.status.Value.Patroni.Name, &s.list) })
	}
	asking.Wait()

	for i := range s.list.Members {
		if entry := &s.list.Members[i]; s.nodeOf(entry.Name) == nil {
			unlisted := c.unlistedNode(entry)
			s.nodes = append(s.nodes, unlisted)
			asking.Go(func() { unlisted.status = c.readStatus(ctx, unlisted.url) })
		}
	}
	asking.Wait()
	return s
}

// awaitReplicas reads the status of each streaming replica again until it has the log that the leader had
// written when the snapshot began. A limit in bytes would refuse a busy cluster that is healthy, and would
// accept an idle one whose replica is stuck.
func (c *cluster) awaitReplicas(ctx context.Context, s *snapshot) {
	deadline := time.Now().Add(c.catchUpLimit())
	target := s.leader().status.Value.position()

	streaming := slices.DeleteFunc(s.replicas(), func(n *node) bool { return !n.isRunning() || !s.streams(n) })
	var waiting sync.WaitGroup
	for _, n := range streaming {
		waiting.Go(func() {
			for n.isRunning() && !n.hasCaughtUp(target) && time.Now().Before(deadline) {
				if !sleep.For(ctx, catchUpInterval) {
					return
				}
				n.status = c.readStatus(ctx, n.url)
			}
		})
	}
	waiting.Wait()
}

// observeAround asks one node, which is the first of the snapshot, and what its state depends on: the
// settings if it leads, and otherwise the members that it may stream from. A look at one node thus does
// not wait for another replica that hangs.
func (c *cluster) observeAround(ctx context.Context, described system.Node) *snapshot {
	own := c.observeNode(ctx, described)
	s := &snapshot{nodes: []*node{own}, list: own.list.Value}
	if !own.isRunning() || !own.hasList() {
		return s
	}
	own.entry = c.entryOf(ctx, described, own.status.Value.Patroni.Name, &s.list)
	if own.entry == nil {
		return s
	}

	if own.entry.holdsLock() {
		s.config = readPage[dynamicConfig](ctx, c.queries, own.url+"/config")
		if own.entry.leadsStandbyCluster() {
			s.database = system.Read(c.readDatabase(ctx, own.server))
		}
		return s
	}

	for _, source := range []*memberEntry{s.list.leader(), s.list.named(own.entry.Tags.ReplicateFrom.text())} {
		if source != nil && s.nodeOf(source.Name) == nil {
			s.nodes = append(s.nodes, c.observeSource(ctx, source, &s.list))
		}
	}
	c.observeHistory(ctx, s)
	if own.mayDoWithoutStreaming() {
		own.database = system.Read(c.readDatabase(ctx, own.server))
	}
	return s
}

// observeSource reads the status of a member, at its address in the recipe if it has one there.
func (c *cluster) observeSource(ctx context.Context, entry *memberEntry, list *memberList) *node {
	source := c.unlistedNode(entry)
	for _, described := range c.recipe.Nodes {
		if c.entryOf(ctx, described, "", list) == entry {
			source = newNode(described)
			source.entry = entry
			break
		}
	}
	source.status = c.readStatus(ctx, source.url)
	return source
}

func (c *cluster) observeNode(ctx context.Context, described system.Node) *node {
	n := newNode(described)
	n.status = c.readStatus(ctx, n.url)
	if n.answers() {
		n.list = readPage[memberList](ctx, c.queries, n.url+"/cluster")
	}
	return n
}

func newNode(described system.Node) *node {
	return &node{
		id:         described.ID,
		url:        strings.TrimSuffix(described.Values["url"], "/"),
		memberName: described.Values["member"],
		server:     databaseServerOf(described),
	}
}

// unlistedNode describes a member that the recipe lacks by the addresses that it advertises.
func (c *cluster) unlistedNode(entry *memberEntry) *node {
	server := databaseServerOf(c.recipe.Nodes[0])
	server.host = entry.Host
	server.port = cmp.Or(entry.Port.String(), server.port)
	return &node{url: strings.TrimSuffix(entry.APIURL, "/patroni"), server: server, entry: entry}
}

// entryOf finds a node of the recipe among Patroni's members, or returns nil. The best evidence is the
// name that the node has reported itself, which may be empty. The next best is its address.
func (c *cluster) entryOf(ctx context.Context, described system.Node, reportedName string, list *memberList) *memberEntry {
	if reportedName != "" {
		return list.named(reportedName)
	}

	own := parseURL(described.Values["url"])
	withAPIOn := func(hosts ...string) *memberEntry {
		return list.find(func(entry *memberEntry) bool {
			api := parseURL(entry.APIURL)
			return api.Port() == own.Port() && slices.Contains(hosts, api.Hostname())
		})
	}
	if entry := withAPIOn(own.Hostname()); entry != nil {
		return entry
	}
	if entry := withAPIOn(c.queries.addressesOf(ctx, own.Hostname())...); entry != nil {
		return entry
	}

	shortHost, _, _ := strings.Cut(own.Hostname(), ".")
	return cmp.Or(list.named(described.Values["member"]), list.named(own.Hostname()), list.named(shortHost))
}

func (c *cluster) readStatus(ctx context.Context, address string) system.Reading[memberStatus] {
	status := readPage[memberStatus](ctx, c.queries, address+"/patroni")
	if status.Err == nil && status.Value.State == "" {
		status.Err = errors.New("its page /patroni has no state, so it may be another service")
	}
	return status
}

func readPage[T any](ctx context.Context, from queries, address string) system.Reading[T] {
	var value T
	page, err := from.page(ctx, address)
	if err != nil {
		return system.Reading[T]{Err: err}
	}
	if err = json.Unmarshal(page, &value); err != nil {
		return system.Reading[T]{Err: fmt.Errorf("GET %s: its answer is not Patroni's: %w", parseURL(address).Redacted(), err)}
	}
	return system.Reading[T]{Value: value}
}

// parseURL returns an empty address for an invalid one, which then equals no other.
func parseURL(text string) *url.URL {
	address, err := url.Parse(text)
	if err != nil {
		return &url.URL{}
	}
	return address
}
