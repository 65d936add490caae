package recipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/pki/handshake"
	"tidal/roll/internal/system"
)

// This file first finds the ports at which the members of a cluster serve TLS to each other.

// valueCheckMemberPorts is the value of a recipe that keeps tidal away from those ports if it is "false".
const valueCheckMemberPorts = "check_member_ports"

// MemberPorts returns the addresses at which a node serves TLS to the other members, as the system itself
// tells them. It leaves out those that tls.served has.
//
// It returns none if the recipe's profile knows no such ports, or if the value check_member_ports is
// "false". It fails if the system cannot be asked, but not if a port cannot be reached.
func (c *Cluster) MemberPorts(ctx context.Context, node string) ([]*url.URL, error) {
	m, err := c.Config.member(node)
	if err != nil {
		return nil, err
	}
	ports, err := c.askForMemberPorts(ctx, m)
	if err != nil {
		return nil, err
	}

	var addresses []*url.URL
	for _, port := range ports {
		candidates := candidateAddresses(port)
		if slices.ContainsFunc(candidates, func(candidate *url.URL) bool { return hasAddress(m.served, candidate) }) {
			continue
		}

		address := candidates[0]
		if len(candidates) > 1 {
			address, _, _ = c.firstHandshake(ctx, candidates) // The caller's own handshake reports a failure.
		}
		if !hasAddress(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}

func (c *Cluster) askForMemberPorts(ctx context.Context, m *member) ([]system.MemberPort, error) {
	if c.Config.profile == nil || m.vars[valueCheckMemberPorts] == "false" {
		return nil, nil
	}
	source, hasMemberPorts := c.builtIn().(system.MemberTLS)
	if !hasMemberPorts {
		return nil, nil
	}

	ports, err := source.MemberPorts(ctx, m.id)
	if err != nil {
		return nil, fmt.Errorf("ask for its ports between members: %w", c.profileError(err))
	}
	return ports, nil
}

// candidateAddresses returns the addresses at which tidal may reach a port, the best one first.
//
// The recipe's host is known to lead to the node, whereas an advertised one is often private. The latter
// is still worth a try, because the port may listen only there.
func candidateAddresses(port system.MemberPort) []*url.URL {
	candidates := []*url.URL{{Host: net.JoinHostPort(port.RecipeHost, port.Port)}}
	advertised := &url.URL{Host: net.JoinHostPort(port.AdvertisedHost, port.Port)}

	isWildcard := port.AdvertisedHost == "" || net.ParseIP(port.AdvertisedHost).IsUnspecified()
	leadsToWrongMachine := isLoopback(port.AdvertisedHost) && !isLoopback(port.RecipeHost)
	if isWildcard || leadsToWrongMachine || hasAddress(candidates, advertised) {
		return candidates
	}
	return append(candidates, advertised)
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

func hasAddress(addresses []*url.URL, wanted *url.URL) bool {
	return slices.ContainsFunc(addresses, func(address *url.URL) bool { return strings.EqualFold(address.Host, wanted.Host) })
}

// firstHandshake returns the first of the candidates that presents a certificate, and its chain. If none
// does, it returns the first candidate with its failure.
func (c *Cluster) firstHandshake(ctx context.Context, candidates []*url.URL) (*url.URL, []*x509.Certificate, error) {
	// A server logs each client that it refuses, so tidal presents its certificate in case that is accepted.
	own := c.clientCertificates()

	var firstFailure error
	for _, address := range candidates {
		limited, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
		result, err := handshake.Try(limited, address, own)
		cancel()
		if err == nil {
			return address, result.Chain, nil
		}
		firstFailure = cmp.Or(firstFailure, err)
	}
	return candidates[0], nil, firstFailure
}

// The rest of this file reads the certificates between members, and forbids a stop after which a node could not rejoin.
// Open connections outlive their certificates, so such a cluster looks healthy until a node restarts.

// rejoinMargin is the time for which those certificates must stay valid when a node stops. For a
// short-lived certificate, it is a fifth of its lifetime instead.
const rejoinMargin = 5 * time.Minute

// memberCertificate is the result of one look at the ports that a node has for the other members.
type memberCertificate struct {
	firstToExpire *x509.Certificate // It is nil if no port has presented a certificate.
	address       string            // the port that serves firstToExpire
	unknown       error             // why a port could not be checked

	incarnation string
	readAt      time.Time
}

func (m *memberCertificate) expiresWithin(margin time.Duration) bool {
	return m.firstToExpire != nil && expiresWithin(m.firstToExpire, margin)
}

// isFresh reports whether the look still counts. One that forbids stops is repeated sooner, to notice a renewal.
func (m *memberCertificate) isFresh() bool {
	if m.expiresWithin(rejoinMargin) {
		return time.Since(m.readAt) < safeInterval
	}
	return time.Since(m.readAt) < certificateInterval
}

// memberCertificateOf returns a recent look at a node. All callers share it, because a server may log each
// handshake, and a roll repeats its checks several times a second.
func (c *Cluster) memberCertificateOf(ctx context.Context, m *member) memberCertificate {
	_, _, _ = c.memberLooks.Do(m.id, func() (any, error) { // The result is in the node's state.
		c.refreshMemberCertificate(ctx, m)
		return struct{}{}, nil
	})

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stateLocked(m.id).memberCertificate
}

func (c *Cluster) refreshMemberCertificate(ctx context.Context, m *member) {
	c.mu.Lock()
	state := c.stateLocked(m.id)
	former := state.memberCertificate
	incarnation := state.incarnation
	c.mu.Unlock()

	isSameProcess := former.incarnation == incarnation
	if isSameProcess && former.isFresh() {
		return
	}

	current := c.readMemberCertificate(ctx, m)
	current.incarnation = incarnation
	if ctx.Err() == nil { // The next caller repeats a look that was interrupted.
		current.readAt = time.Now()
	}

	// A failed look is no evidence of a renewal, so it must not lift a refusal.
	if current.unknown != nil && current.firstToExpire == nil && isSameProcess {
		current.firstToExpire = former.firstToExpire
		current.address = former.address
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	state.memberCertificate = current
}

func (c *Cluster) readMemberCertificate(ctx context.Context, m *member) memberCertificate {
	ports, err := c.askForMemberPorts(ctx, m)
	look := memberCertificate{unknown: err}

	for _, port := range ports {
		address, chain, failure := c.firstHandshake(ctx, candidateAddresses(port))
		if failure != nil {
			look.unknown = fmt.Errorf("port %s: %w", port.Port, c.profileError(system.PlainCause(ctx, failure)))
			continue
		}
		if look.firstToExpire == nil || chain[0].NotAfter.Before(look.firstToExpire.NotAfter) {
			look.firstToExpire = chain[0]
			look.address = address.Host
		}
	}
	return look
}

// checkCanRejoin refuses the stop of a running node if its certificate between members, or that of a member
// which it must connect to, has expired or is about to. A port that cannot be checked gives only a warning,
// because many operators work from a machine that is not meant to reach it.
func (c *Cluster) checkCanRejoin(ctx context.Context, q *system.Question) (warnings []string, refusal error) {
	members := c.membersNeededToRejoin(q)
	looks := make([]memberCertificate, len(members))
	var looking sync.WaitGroup
	for i, m := range members {
		looking.Go(func() { looks[i] = c.memberCertificateOf(ctx, m) })
	}
	looking.Wait()

	// A renewal in the last minutes is what prevents the expiry, so its restarts may go on until then.
	margin := rejoinMargin
	if q.DeliversCertificates {
		margin = 0
	}

	var firstUnknown error
	for i := range looks {
		look := &looks[i]
		if look.expiresWithin(margin) {
			return nil, c.refuseForCertificate(members[i].id, look)
		}
		if look.unknown != nil {
			firstUnknown = cmp.Or(firstUnknown, fmt.Errorf("node %s: %w", members[i].id, look.unknown))
		}
	}

	if firstUnknown == nil {
		return nil, nil
	}
	warning := fmt.Sprintf(`a certificate between members is unknown (the value %s = "false" skips this check): %v`, valueCheckMemberPorts, firstUnknown)
	return []string{warning}, nil
}

// membersNeededToRejoin returns the nodes that would stop, and those that serve now.
func (c *Cluster) membersNeededToRejoin(q *system.Question) []*member {
	c.mu.Lock()
	defer c.mu.Unlock()

	var members []*member
	for i := range c.Config.members {
		m := &c.Config.members[i]
		if q.Stops(m.id) || c.stateLocked(m.id).ready {
			members = append(members, m)
		}
	}
	return members
}

func (c *Cluster) refuseForCertificate(node string, look *memberCertificate) error {
	verb := "expires"
	if look.expiresWithin(0) {
		verb = "expired"
	}

	reason := fmt.Sprintf("a node could not rejoin, because the certificate between members of %s %s at %s",
		node, verb, look.firstToExpire.NotAfter.Format(time.RFC3339))
	hint := fmt.Sprintf("renew the certificate at %s first: `tidal certs renew --cluster %s` does that, under your own authority "+
		"if the recipe has tls.sign. If you have replaced the files yourself, have the nodes reload them", look.address, c.Config.Name)
	return system.Refuse(reason, hint)
}
