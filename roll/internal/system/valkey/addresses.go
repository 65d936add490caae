package valkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/roll/internal/system"
)

// A client connects to the address that the cluster tells it, and never to the one in tidal's recipe. A node that answers
// tidal may thus be out of reach for every client. This file tries the announced address.

// addressPatience limits each step of that check. It is short, because an address that leads nowhere may not even refuse.
const addressPatience = time.Second

// vantage says whether this machine is one from which the announced addresses can be used. Behind NAT or a tunnel, it
// reaches none of them, and can then not judge any.
type vantage int

const (
	vantageUnknown vantage = iota
	vantageOfClients
	vantageOutside
)

var errOutsideNetwork = errors.New("this machine reaches no node at the address that the cluster tells its clients")

// wrongAddressError says that clients are sent to an address at which they do not find a node.
type wrongAddressError struct {
	address string
	cause   error
}

// Error implements error.
func (e *wrongAddressError) Error() string {
	return fmt.Sprintf("clients are told to reach it at %s, and cannot: %v", e.address, e.cause)
}

// wrongAddressHint is the way on from a *wrongAddressError.
const wrongAddressHint = "correct the settings cluster-announce-* of that node, also in its file; " +
	`if only this machine cannot reach that address, set the value verify_address = "false"`

// checkAddresses sets wrongAddress for each node of a snapshot.
func (c *cluster) checkAddresses(ctx context.Context, s *snapshot) {
	if c.currentVantage() == vantageOutside {
		return
	}

	failures := make([]error, len(s.nodes))
	var trying sync.WaitGroup
	for i, n := range s.nodes {
		if n.answers() {
			trying.Go(func() { failures[i] = c.tryAddress(ctx, n, s.tellerOf(n)) })
		}
	}
	trying.Wait()

	// Each success has set the vantage. A single failure without one may be the only node that answers.
	failureCount := len(slices.DeleteFunc(slices.Clone(failures), func(err error) bool { return err == nil }))
	if failureCount > 1 && ctx.Err() == nil {
		c.settleVantage(vantageOutside)
	}
	if c.currentVantage() != vantageOfClients {
		return
	}

	for i, n := range s.nodes {
		n.wrongAddress = failures[i]
	}
}

// checkAddressOf is checkAddresses for one node. It looks at all nodes only if that is needed to judge a failure.
func (c *cluster) checkAddressOf(ctx context.Context, n *node) error {
	if !n.answers() || c.currentVantage() == vantageOutside {
		return nil
	}

	failure := c.tryAddress(ctx, n, c.askPeerOf(ctx, n))
	if failure != nil && c.currentVantage() == vantageUnknown {
		looking, cancel := context.WithTimeout(ctx, addressPatience)
		defer cancel()
		c.checkAddresses(ctx, c.observeNodes(looking, c.recipe.Nodes))
	}

	if c.currentVantage() != vantageOfClients {
		return nil
	}
	return failure
}

// tellerOf returns a peer that knows a node, or else that node itself. A peer comes first, because it is the peers that
// send clients to a node, and the node may have an outdated idea of its own address.
func (s *snapshot) tellerOf(n *node) *node {
	for _, peer := range s.nodes {
		if known := entryByID(peer.entries, n.valkeyID); peer != n && known != nil && known.isInTouch() {
			return peer
		}
	}
	return n
}

// askPeerOf returns the teller of a node, among that node and the one that follows it in the recipe.
func (c *cluster) askPeerOf(ctx context.Context, n *node) *node {
	ctx, cancel := context.WithTimeout(ctx, addressPatience)
	defer cancel()

	nodes := c.recipe.Nodes
	own := slices.IndexFunc(nodes, func(listed system.Node) bool { return listed.ID == n.ID })
	peer := &node{Node: nodes[(own+1)%len(nodes)]}

	answer := c.queries.ask(ctx, peer.Node, commandNodes)[0]
	peer.entries, _ = parseEntries(answer.Value) // A peer without entries is no teller.
	return (&snapshot{nodes: []*node{peer}}).tellerOf(n)
}

// tryAddress returns a *wrongAddressError unless a node is found at the address that teller gives to clients.
func (c *cluster) tryAddress(ctx context.Context, n, teller *node) error {
	ctx, cancel := context.WithTimeout(ctx, addressPatience)
	defer cancel()

	announced := entryByID(teller.entries, n.valkeyID)
	host := c.announcedHost(ctx, teller, announced)
	if host == "" || n.Values[valueVerifyAddress] == "false" {
		return nil
	}

	address := net.JoinHostPort(host, announced.port)
	if !c.isAddressInRecipe(ctx, n.Node, host, announced.port) {
		if err := c.findAt(ctx, n, teller, address); err != nil {
			return &wrongAddressError{address: address, cause: err}
		}
	}

	c.settleVantage(vantageOfClients)
	return nil
}

// announcedHost returns the host that clients get for a member. It returns "" if they get none, and keep the host that
// they have asked.
func (c *cluster) announcedHost(ctx context.Context, teller *node, member *entry) string {
	hasHostname := func(e entry) bool { return e.hostname != "" }
	if !slices.ContainsFunc(teller.entries, hasHostname) {
		return member.ip
	}

	// The setting cluster-preferred-endpoint-type decides. CLUSTER SLOTS shows its effect, and every client may ask that.
	const missingHostname = "?"
	answer := c.queries.ask(ctx, teller.Node, commandSlots)[0]
	endpoint, _, _ := strings.Cut(answer.Value, "\r\n")
	switch {
	case answer.Err != nil:
		return member.ip
	case endpoint == "":
		return ""
	case slices.ContainsFunc(teller.entries, func(e entry) bool { return e.ip == endpoint }):
		return member.ip
	}
	return cmp.Or(member.hostname, missingHostname)
}

// isAddressInRecipe reports whether an address is the one at which the node has just answered tidal.
func (c *cluster) isAddressInRecipe(ctx context.Context, listed system.Node, host, port string) bool {
	if port != listed.Values["port"] {
		return false
	}
	if host == listed.Values["host"] {
		return true
	}

	addresses, _ := c.queries.resolve(ctx, listed.Values["host"]) // Without them, the caller connects.
	return slices.Contains(addresses, host)
}

// findAt connects to an address, and fails unless the node that answers there can be n.
func (c *cluster) findAt(ctx context.Context, n, teller *node, address string) error {
	// A file that was copied from another node announces the address of that one.
	for i := range teller.entries {
		if other := &teller.entries[i]; other.id != n.valkeyID && other.isInTouch() && other.address() == address && c.hasAddress(ctx, other) {
			return errors.New("that is the address of another node")
		}
	}

	answer := c.queries.askAt(ctx, n.Node, address, commandNodes)
	if system.IsUnknown(answer.Err) { // A Valkey has answered, and wants a login.
		return nil
	}
	if answer.Err != nil {
		return answer.Err
	}

	entries, err := parseEntries(answer.Value)
	if err != nil {
		return err
	}
	if found := entryByID(entries, n.valkeyID); found == nil || !found.has("myself") {
		return errors.New("another node answers there")
	}
	return nil
}

// hasAddress reports whether a member is known to answer tidal at the address that it announces.
func (c *cluster) hasAddress(ctx context.Context, member *entry) bool {
	listed, isListed := c.listedNode(member.id)
	return isListed && c.isAddressInRecipe(ctx, listed, member.ip, member.port)
}

func (c *cluster) currentVantage() vantage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.vantage
}

// settleVantage keeps the first verdict, so that an outage of all announced addresses does not turn the check off.
func (c *cluster) settleVantage(found vantage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.vantage == vantageUnknown {
		c.mu.vantage = found
	}
}
