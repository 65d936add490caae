package scale

// This file ends the balancer's settling time early, when an operator asks for a balance.

import (
	"context"
	"sync"
	"time"

	"tidal/node/internal/format/wire"
)

// skipSettlingOnAllNodes tells every live node, because each has its own timer, and any of them may lead next. A node
// that does not answer merely waits as usual.
func (c *Controller) skipSettlingOnAllNodes(ctx context.Context) error {
	if _, err := c.AnswerSkipSettling(ctx, nil); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, surveyLimit)
	defer cancel()

	var calls sync.WaitGroup
	for _, lease := range c.o.Cluster.View().Leases {
		peer := lease.Incarnation.Node
		if peer == c.o.Node {
			continue
		}

		calls.Go(func() {
			if _, err := c.o.Ask(ctx, peer, wire.MethodSkipSettling, nil); err != nil {
				c.o.Log.DebugContext(ctx, "settling time not skipped", "peer", peer, "error", err)
			}
		})
	}
	calls.Wait()

	return nil
}

// AnswerSkipSettling answers wire.MethodSkipSettling. The present leases then count as stable.
func (c *Controller) AnswerSkipSettling(ctx context.Context, _ []byte) ([]byte, error) {
	if err := c.o.Cluster.Fresh(ctx); err != nil {
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.mu.leases = c.o.Cluster.View().Leases
	c.mu.leasesSince = time.Now().Add(-c.o.SettleAfter)

	return nil, nil
}
