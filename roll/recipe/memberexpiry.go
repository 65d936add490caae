package recipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"sync"
	"time"

	"tidal/roll/internal/system"
)

// This file reads the certificates between members, and forbids a stop after which a node could not rejoin.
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
