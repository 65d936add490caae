package system

import (
	"context"
	"time"

	"tidal/roll/internal/machine"
)

// This file deals with what stands between the applications and the nodes, such as poolers and load balancers.

// RouteInterval is the time between two requests on the applications' route. It is no shorter because each request that
// waits takes a place in the pooler.
const RouteInterval = 500 * time.Millisecond

// RouteConnections limits those requests that are connected at once. PgBouncer admits 100 clients by default.
const RouteConnections = 20

// Routed is implemented by a Cluster that applications can use through a single address.
type Routed interface {
	// TryRoute makes one request through Recipe.Route, on a new connection.
	TryRoute(ctx context.Context) error
}

// RoutedByWrites is implemented by a Routed whose TryRoute writes.
type RoutedByWrites interface {
	// TryRouteWithoutWrite is TryRoute for the commands that only look at a cluster.
	TryRouteWithoutWrite(ctx context.Context) error
}

// Holder is implemented by a Cluster that can hold the clients of its poolers during a handover. Its methods log in to
// the poolers' machines, and change nothing.
type Holder interface {
	// CheckHold returns an error unless the hold would work for a handover of the leader. It is a *RefusalError unless the
	// answer is unknown.
	CheckHold(ctx context.Context, leader string) (warnings []string, _ error)
	// PausedPoolers describes each pooler that is paused, or of which that is unknown.
	PausedPoolers(ctx context.Context) []PausedPooler
}

// PausedPooler is a pooler whose clients may be waiting.
type PausedPooler struct {
	// Text is a sentence that names the pooler, and the command that frees its clients.
	Text string
	// IsOutage is set if the pooler is known to be paused, and nothing will resume it.
	IsOutage bool
	// IsGuarded is set if it is known to be paused by a hold that ends by itself. If neither is set, its state is unknown.
	IsGuarded bool
}

// Pooler is a PgBouncer. machine.Pooler describes the methods.
type Pooler interface {
	State(ctx context.Context) ([]machine.PoolerProcess, error)
	Look(ctx context.Context, terms machine.HoldTerms) ([]machine.PoolerProcess, error)
	Prepare(ctx context.Context, terms machine.HoldTerms) ([]machine.PoolerProcess, error)
	Hold(ctx context.Context, terms machine.HoldTerms) ([]machine.PoolerProcess, error)
	AwaitEnd(ctx context.Context, terms machine.HoldTerms) ([]machine.PoolerProcess, error)
	Cancel(ctx context.Context, terms machine.HoldTerms) ([]machine.PoolerProcess, error)
}

// StoreClient is implemented by a Cluster whose leader holds its lock in another system, such as etcd.
type StoreClient interface {
	// AwaitStoreContact waits for evidence that the leader has renewed its lock since the call began. The
	// text of the error continues a sentence that begins with the node.
	AwaitStoreContact(ctx context.Context, leader string) error
}
