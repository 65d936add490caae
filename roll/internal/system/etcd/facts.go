package etcd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/roll/internal/facts"
)

// These are the kinds of facts. All members share the last two.
const (
	kindMembership     = "details of the membership"
	kindLinks          = "links to other members"
	kindClientURLs     = "addresses for clients"
	kindKeys           = "keys"
	kindAuthentication = "settings for authentication"
	kindAccessRights   = "users and roles"
)

// Facts implements facts.Source.
func (c *cluster) Facts(ctx context.Context, id string) facts.Set {
	s := c.observe(ctx, nil)
	c.observeConnections(ctx, s)
	m := s.byNode(id)

	var set facts.Set
	if !m.answers() {
		for _, kind := range []string{kindMembership, kindLinks, kindClientURLs, facts.KindTrust, kindKeys, kindAuthentication, kindAccessRights} {
			set.AddUnread(kind, m.status.Err)
		}
		return set
	}

	addMembership(&set, m)
	s.addLinks(&set, m)
	c.addClientURLs(ctx, &set, s, m)
	c.addTrust(ctx, &set, m.url)

	// The remaining queries go through the leader, and would hang on a member that does not replicate.
	obstacle := m.fault()
	if m.status.Value.GetIsLearner() {
		obstacle = errors.New("a learner does not tell them")
	}
	if obstacle != nil {
		for _, kind := range []string{kindKeys, kindAuthentication, kindAccessRights} {
			set.AddUnread(kind, obstacle)
		}
		return set
	}

	c.addKeys(ctx, &set, m)
	c.addSharedFacts(ctx, &set, m.url)
	return set
}

func addMembership(set *facts.Set, m *member) {
	header := m.status.Value.GetHeader()
	set.Add(kindMembership, fmt.Sprintf("its place in the cluster %x", header.GetClusterId()))
	set.Facts = append(set.Facts,
		facts.Fact{Kind: kindMembership, Name: "its member id", Secret: strconv.FormatUint(m.id, 16)},
		facts.Fact{Kind: kindMembership, Name: "its revision", Level: header.GetRevision()},
	)
	if !m.status.Value.GetIsLearner() {
		set.Add(kindMembership, "its vote")
	}
}

// addLinks asks both ends of each link. A member whose port for peers is closed still reaches the others, and serves.
// But two such members cannot reach each other.
func (s *snapshot) addLinks(set *facts.Set, m *member) {
	if m.connectedPeers.Err != nil {
		set.AddUnread(kindLinks, m.connectedPeers.Err)
		return
	}

	for _, entry := range s.entries() {
		peer := s.byID(entry.GetID())
		peerWasAsked := peer.node != "" && peer.answers() && peer.connectedPeers.Err == nil
		peerDeniesLink := peerWasAsked && !slices.Contains(peer.connectedPeers.Value, m.id)

		if slices.Contains(m.connectedPeers.Value, peer.id) && !peerDeniesLink {
			set.Add(kindLinks, linkName(entry))
		}
	}
}

func linkName(peer *pb.Member) string {
	return fmt.Sprintf("its link to member %s (%x)", peer.GetName(), peer.GetID())
}

// quotaIn reads the quota from a member's metrics. A negative value there means that it has none.
func quotaIn(metrics string) (bytes int64, isShown bool) {
	found := regexp.MustCompile(`(?m)^etcd_server_quota_backend_bytes (-?[0-9.e+]+)$`).FindStringSubmatch(metrics)
	if found == nil {
		return 0, false
	}

	value, err := strconv.ParseFloat(found[1], 64)
	if value < 0 || value >= math.MaxInt64 {
		return math.MaxInt64, err == nil
	}
	return int64(value), err == nil
}

// addKeys notes that a member has as many keys as another one at the same revision. Its own count would say nothing,
// because applications add and delete keys all the time.
func (c *cluster) addKeys(ctx context.Context, set *facts.Set, m *member) {
	var failure error
	hasDisagreed := false

	for _, other := range c.otherNodes(m.node) {
		agrees, err := c.hasKeysOf(ctx, m.url, other.Values["url"])
		if agrees {
			set.Add(kindKeys, "keys that the other members have")
			return
		}
		hasDisagreed = hasDisagreed || err == nil
		failure = err
	}

	if failure != nil && !hasDisagreed {
		set.AddUnread(kindKeys, failure)
	}
}

func (c *cluster) hasKeysOf(ctx context.Context, ownURL, otherURL string) (bool, error) {
	theirs, err := c.queries.countKeys(ctx, otherURL, 0)
	if err != nil {
		return false, err
	}

	// This read is linearizable and begins later, so a member with the same history has reached that revision.
	ours, err := c.queries.countKeys(ctx, ownURL, theirs.GetHeader().GetRevision())
	if errors.Is(err, rpctypes.ErrFutureRev) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return ours.GetCount() == theirs.GetCount(), nil
}

// addSharedFacts adds the kinds that an administrator changes for the whole cluster at once.
func (c *cluster) addSharedFacts(ctx context.Context, set *facts.Set, url string) {
	status, err := c.queries.authStatus(ctx, url)
	if err != nil {
		set.AddUnread(kindAuthentication, explainUnreadAuthentication(err))
	}
	if status.GetEnabled() {
		set.Add(kindAuthentication, "its demand for a login")
	}

	names, err := c.queries.accessRights(ctx, url)
	if err != nil {
		set.AddUnread(kindAccessRights, err)
		return
	}
	for _, name := range names {
		set.Add(kindAccessRights, name)
	}
}

// explainUnreadAuthentication leaves out the error of an etcd 3.4, which only says that the method is unknown.
// The text decides, because a recorded answer keeps no code of gRPC.
func explainUnreadAuthentication(err error) error {
	if strings.Contains(err.Error(), "unknown method") {
		return errors.New("they need etcd 3.5")
	}

	return fmt.Errorf("the query, which needs the role root, has failed: %w", err)
}

// Unexplained implements facts.Source.
func (c *cluster) Unexplained(ctx context.Context, id string, missing []facts.Missing) []facts.Missing {
	s := c.observe(ctx, nil)
	c.observeConnections(ctx, s)

	var shared facts.Set
	witness := s.witnessFor(id)
	if witness != nil {
		c.addSharedFacts(ctx, &shared, witness.url)
	}

	return slices.DeleteFunc(slices.Clone(missing), func(lost facts.Missing) bool {
		switch lost.Kind {
		case kindLinks:
			return s.hasLostPeerOf(lost.Name, id)
		case kindAuthentication, kindAccessRights:
			isKnown := witness != nil && shared.WhyUnread(lost.Kind) == ""
			return isKnown && !slices.Contains(shared.Facts, lost.Fact)
		}
		return false
	})
}

// witnessFor returns a healthy voter that shows what the cluster has, or nil. That is another member than the node,
// unless the node is the only voter.
func (s *snapshot) witnessFor(id string) *member {
	voters := s.voters()
	for _, m := range voters {
		if m.isHealthy() && (m.node != id || len(voters) == 1) {
			return m
		}
	}
	return nil
}

// hasLostPeerOf reports whether the whole cluster has lost the member at the far end of a node's link, because that
// member was removed, is down, or is cut off.
func (s *snapshot) hasLostPeerOf(link, id string) bool {
	at := slices.IndexFunc(s.entries(), func(entry *pb.Member) bool { return linkName(entry) == link })
	if at < 0 {
		return len(s.entries()) > 0
	}

	peer := s.byID(s.entries()[at].GetID())
	isReachedByOthers := slices.ContainsFunc(s.members, func(m *member) bool {
		return m.node != id && slices.Contains(m.connectedPeers.Value, peer.id)
	})
	return !peer.isHealthy() && !isReachedByOthers
}

// dialLimit limits the wait for an advertised address, because a firewall may drop the packets of tidal's machine.
const dialLimit = 2 * time.Second

// addClientURLs notes each address that a member advertises to clients, and that accepts a connection from this machine.
func (c *cluster) addClientURLs(ctx context.Context, set *facts.Set, s *snapshot, m *member) {
	entry := s.entryOf(m)
	if entry == nil {
		set.AddUnread(kindClientURLs, errors.New("no list of members has it"))
		return
	}

	urls := entry.GetClientURLs()
	failures := make([]error, len(urls))
	var dialing sync.WaitGroup
	for i, url := range urls {
		dialing.Go(func() { failures[i] = c.queries.dial(ctx, url) })
	}
	dialing.Wait()

	for i, url := range urls {
		if failures[i] == nil {
			name := nameOfClientURL(url, entry.GetPeerURLs())
			set.Facts = append(set.Facts, facts.Fact{Kind: kindClientURLs, Name: name, Settings: "advertise-client-urls listen-client-urls"})
		}
	}
}

// nameOfClientURL leaves out the member's own host. If a port is removed from all members, the operator then has to accept
// that only once.
func nameOfClientURL(url string, peerURLs []string) string {
	address := parseURL(url)
	isOnOwnHost := len(peerURLs) > 0 && address.Hostname() == parseURL(peerURLs[0]).Hostname()
	if isOnOwnHost {
		return "its address for clients with " + address.Scheme + " on port " + address.Port()
	}

	return "its address for clients " + address.Redacted()
}

func (*client) dial(ctx context.Context, url string) error {
	address := parseURL(url)
	if address.Scheme != "http" && address.Scheme != "https" {
		return errors.New("it is no TCP address")
	}

	dialer := net.Dialer{Timeout: dialLimit}
	conn, err := dialer.DialContext(ctx, "tcp", address.Host)
	if err != nil {
		return err
	}
	_ = conn.Close() // Nothing was sent.
	return nil
}
