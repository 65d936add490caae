package recipe

// This file keeps the canary on the applications' route from filling a pooler, and so locking out its other clients.

import (
	"context"
	"sync"

	"tidal/roll/internal/system"
)

// routePlaces are the connections that the canary may occupy on the route. PgBouncer may not notice that a waiting client
// has left. So an attempt that has timed out keeps its place until the route works again, unless that is the last one.
type routePlaces struct {
	taken chan struct{}

	mu        sync.Mutex
	abandoned int
}

func newRoutePlaces() *routePlaces {
	return &routePlaces{taken: make(chan struct{}, system.RouteConnections)}
}

// try waits for a place, and then makes one request within routeLimit.
func (p *routePlaces) try(ctx context.Context, request func(context.Context) error) error {
	select {
	case p.taken <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, routeLimit)
	defer cancel()
	err := request(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()

	freed := 1
	switch {
	case err == nil:
		freed += p.abandoned
		p.abandoned = 0
	case ctx.Err() != nil && p.abandoned < cap(p.taken)-1:
		freed = 0
		p.abandoned++
	}

	for range freed {
		<-p.taken
	}

	return err
}
