package patroni

import (
	"context"
	"time"
)

const (
	// promotionInterval is short because clients may be waiting. Each question costs Patroni one small query.
	promotionInterval = 50 * time.Millisecond
	// promotionPatience limits the wait for the promotion after Patroni has confirmed the switchover.
	promotionPatience = 3 * time.Second
)

// switchAndAwaitPromotion sends the request for a switchover, and returns as soon as the successor has left recovery, so
// that a hook can move the route. Patroni's answer is no use for that: Patroni looks only once a second, and only at the
// leader lock, which the successor takes before its promotion.
func (c *cluster) switchAndAwaitPromotion(ctx context.Context, planned switchover, request switchoverRequest) error {
	// The request stays open until its answer, because Patroni logs an exception if its client has left.
	answered := make(chan error, 1)
	c.openSwitchovers.Go(func() { answered <- c.client.postSwitchover(ctx, planned.leader.url, request) })

	var giveUp <-chan time.Time
	for {
		select {
		case err := <-answered:
			if err != nil {
				return err
			}
			giveUp = time.After(c.promotionPatience)
		case <-giveUp:
			return nil
		case <-time.After(promotionInterval):
		}

		if status := c.readStatus(ctx, planned.successor.url); status.Err == nil && status.Value.isPrimary() {
			return nil
		}
	}
}
