package nats

import (
	"context"
	"sync"

	"tidal/node/kit/sleep"
)

// A status and a plan ask about all nodes at once, and each question needs all streams of every server. With 1,000
// streams, those pages take the servers and tidal most of their time. So questions that come together share them.

// sharedLook holds the answers of all servers for several questions, which only read them.
type sharedLook struct {
	done    chan struct{}
	servers []*server // It is valid once done is closed, and nil if the question that asked was cancelled.
}

// lookQueue gathers questions. None joins a look that has begun, because its answers could be older than the question.
type lookQueue struct {
	mu   sync.Mutex
	next *sharedLook
}

// join returns the next look. The first question that joins it must call begin, and then take the look.
func (q *lookQueue) join() (look *sharedLook, isFirst bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	isFirst = q.next == nil
	if isFirst {
		q.next = &sharedLook{done: make(chan struct{})}
	}
	return q.next, isFirst
}

func (q *lookQueue) begin() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.next = nil
}

// observe asks the monitoring port of every node of the recipe.
func (c *cluster) observe(ctx context.Context) *snapshot {
	look, isFirst := c.looks.join()
	if isFirst {
		defer close(look.done)
		sleep.For(ctx, c.gathering)
		c.looks.begin()

		servers := c.askServers(ctx, pageOfEverything)
		if ctx.Err() == nil {
			look.servers = servers
		}
		return newSnapshot(servers)
	}

	select {
	case <-look.done:
		if look.servers != nil {
			return newSnapshot(look.servers)
		}
	case <-ctx.Done():
	}
	return newSnapshot(c.askServers(ctx, pageOfEverything))
}
