package nats

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"

	"tidal/roll/internal/system"
)

// These are two forms of /jsz. Without a limit it would list only 1,024 accounts, and its paging is
// unreliable in NATS 2.9. That release also ignores stream-leader-only, which merely shortens the answer.
const (
	pageOfLedStreams = "/jsz?accounts=true&streams=true&stream-leader-only=true&limit=1000000"
	pageOfEverything = "/jsz?accounts=true&streams=true&consumers=true&config=true&limit=1000000"
)

// askServers reads the monitoring port of every node of the recipe.
func (c *cluster) askServers(ctx context.Context, jetStreamPage string) []*server {
	servers := make([]*server, len(c.recipe.Nodes))
	var asking sync.WaitGroup
	for i, node := range c.recipe.Nodes {
		asking.Go(func() {
			servers[i] = c.observeServer(ctx, node, jetStreamPage)
			if servers[i].answers() {
				servers[i].routes = readPage[routeList](ctx, c, node, "/routez")
			}
		})
	}
	asking.Wait()
	return servers
}

func (c *cluster) observeServer(ctx context.Context, node system.Node, jetStreamPage string) *server {
	s := &server{node: node.ID, info: c.readServerInfo(ctx, node)}
	if !s.answers() {
		return s
	}

	s.health = readPage[healthInfo](ctx, c, node, "/healthz")
	s.jetStream = readPage[jetStreamInfo](ctx, c, node, jetStreamPage)
	if s.jetStream.Err == nil && s.jetStream.Value.ServerID != s.info.Value.ID {
		s.jetStream.Err = errors.New("another process has answered /jsz than /varz")
	}

	c.overlookRemovedAccounts(ctx, s)
	return s
}

func (c *cluster) readServerInfo(ctx context.Context, node system.Node) system.Reading[serverInfo] {
	info := readPage[serverInfo](ctx, c, node, "/varz")
	if info.Err == nil && (info.Value.ID == "" || info.Value.Name == "") {
		info.Err = system.Unknownf("%s is not the monitoring port of a NATS server", node.Values[valueMonitor])
	}
	return info
}

// readPage decodes a page of a node's monitoring port.
func readPage[Page any](ctx context.Context, c *cluster, node system.Node, path string) system.Reading[Page] {
	var page Page
	text, err := c.fetch(ctx, strings.TrimSuffix(node.Values[valueMonitor], "/")+path)
	if err != nil {
		return system.Read(page, err)
	}
	if err = json.Unmarshal(text, &page); err != nil {
		name, _, _ := strings.Cut(path, "?")
		return system.Read(page, system.Unknownf("its page %s is not that of a NATS server: %v", name, err))
	}
	return system.Read(page, nil)
}

// fetchPage returns a page of a monitoring port.
func fetchPage(ctx context.Context, recipe *system.Recipe, address string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, recipe.Timeout)
	defer cancel()

	text, err := system.Get(ctx, recipe.HTTP, address)
	failure, hasStatus := errors.AsType[*system.StatusError](err)
	switch {
	case !hasStatus:
		return text, err
	case strings.Contains(address, "/healthz") && json.Valid([]byte(failure.Body)):
		return []byte(failure.Body), nil // The page says why the server is unhealthy.
	case strings.HasSuffix(address, "/raftz") && failure.Code == http.StatusNotFound:
		return []byte("{}"), nil // The page came with NATS 2.10.
	}
	return nil, system.Unknownf("%v; check the values monitor_port and monitor_scheme", err)
}

// The streams of a removed account stay in JetStream's metadata until they are purged. /healthz then fails on each of
// their servers for good, although all clients are served, and no restart mends that.

// pageOfAllComplaints lists every complaint, and not only the first. NATS 2.9 ignores the parameter.
const pageOfAllComplaints = "/healthz?details=true"

// accountIn returns the account that a complaint of /healthz is about, or "". For a removed one, NATS 2.9 only says
// "JetStream stream 'ACCOUNT > STREAM' is not current".
func accountIn(complaint string) string {
	match := regexp.MustCompile(`^JetStream (?:can not lookup account|account|stream|consumer) ["'](.+?)(?:["']| > )`).FindStringSubmatch(complaint)
	if match == nil {
		return ""
	}
	return match[1]
}

// overlookRemovedAccounts takes the accounts that no server knows out of a server's health and out of its streams. An
// account that another server still knows is this server's own fault.
func (c *cluster) overlookRemovedAccounts(ctx context.Context, s *server) {
	suspect := accountIn(s.health.Value.Error)
	if suspect == "" {
		return
	}
	node := c.recipe.Node(s.node)
	own := readPage[accountPage](ctx, c, node, "/accountz")
	if own.Err != nil || slices.Contains(own.Value.Names, suspect) {
		return
	}

	details := readPage[healthInfo](ctx, c, node, pageOfAllComplaints)
	if details.Err != nil {
		return
	}
	known := slices.Concat(own.Value.Names, c.accountsOfOtherServers(ctx, s.node))

	s.health.Value = healthInfo{Status: "ok"}
	for _, complaint := range details.Value.complaints() {
		account := accountIn(complaint)
		if account == "" || slices.Contains(known, account) {
			s.health.Value = healthInfo{Status: "error", Error: complaint}
		} else {
			s.removedAccounts = append(s.removedAccounts, account)
		}
	}

	jetStream := &s.jetStream.Value
	for _, account := range jetStream.Accounts {
		if slices.Contains(s.removedAccounts, account.ID) {
			jetStream.StreamCount -= len(account.Streams)
		}
	}
	jetStream.Accounts = slices.DeleteFunc(jetStream.Accounts, func(account accountInfo) bool { return slices.Contains(s.removedAccounts, account.ID) })
}

func (c *cluster) accountsOfOtherServers(ctx context.Context, id string) []string {
	ofNodes := make([][]string, len(c.recipe.Nodes))
	var asking sync.WaitGroup
	for i, node := range c.recipe.Nodes {
		if node.ID != id {
			asking.Go(func() { ofNodes[i] = readPage[accountPage](ctx, c, node, "/accountz").Value.Names })
		}
	}
	asking.Wait()
	return slices.Concat(ofNodes...)
}

func (s *snapshot) warningsOfRemovedAccounts() []string {
	var warnings []string
	for _, each := range s.servers {
		for _, account := range each.removedAccounts {
			warnings = append(warnings, "/healthz fails because the removed account "+account+" still has streams; "+
				"`nats server account purge "+account+"` deletes them")
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(warnings)))
}
