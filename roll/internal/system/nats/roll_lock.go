package nats

import (
	"context"

	natsclient "github.com/nats-io/nats.go"

	"tidal/roll/internal/system"
)

// lockSubject is an inbox, to which every client that makes requests may subscribe. Nothing is ever published to it. The
// name of the subscription's queue is the claim, which the monitoring port shows for all accounts.
const lockSubject = "_INBOX.tidal-roll"

// subscriptionList is the page /subsz.
type subscriptionList struct {
	Subscriptions []struct {
		Subject string `json:"subject"`
		Queue   string `json:"qgroup"`
	} `json:"subscriptions_list"`
}

// RollLock implements system.Cluster.
func (c *cluster) RollLock(holder system.Claim) system.RollLock {
	return &system.SessionLock{Holder: holder, Nodes: c.recipe.Nodes, Connect: c.connectForLock, Shown: c.claimsAt}
}

func (c *cluster) claimsAt(ctx context.Context, node system.Node) ([]string, error) {
	page := readPage[subscriptionList](ctx, c, node, "/subsz?subs=true&limit=1000000&test="+lockSubject)

	var claims []string
	for _, subscription := range page.Value.Subscriptions {
		if subscription.Subject == lockSubject { // The page also has the wildcards that match.
			claims = append(claims, subscription.Queue)
		}
	}
	return claims, page.Err
}

func (c *cluster) connectForLock(ctx context.Context, node system.Node) (system.LockSession, error) {
	opened, err := connectTo(ctx, &c.recipe, node)
	if err != nil {
		return nil, err
	}
	return &lockSession{session: opened}, nil
}

// lockSession implements system.LockSession.
type lockSession struct {
	session *session
	shown   *natsclient.Subscription
}

// Show implements system.LockSession. It ends the former subscription only after the next, so that there is no gap.
func (s *lockSession) Show(ctx context.Context, text string) error {
	connection := s.session.connection
	next, err := connection.QueueSubscribeSync(lockSubject, text)
	if err != nil {
		return err
	}
	if s.shown != nil {
		_ = s.shown.Unsubscribe() // The flush reports a broken connection.
	}
	s.shown = next

	// A server refuses a subject before it answers the flush.
	if err = connection.FlushWithContext(ctx); err != nil {
		return system.PlainCause(ctx, err)
	}
	return connection.LastError()
}

// Close implements system.LockSession.
func (s *lockSession) Close(context.Context) { s.session.close() }
