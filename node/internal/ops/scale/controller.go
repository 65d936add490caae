package scale

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

const (
	settleAfter      = 30 * time.Second       // without a change of leases, optional moves may start
	manualPause      = 10 * time.Minute       // after an operator's move, which optional moves could undo
	idleEvery        = 30 * time.Second       // between two plans while only the sizes of tables change
	minRoundInterval = 100 * time.Millisecond // between two rounds
	maxRoundInterval = time.Second
	proposeLimit     = 5 * time.Second
)

// Cluster is this node's access to the metadata and to its peers.
type Cluster interface {
	View() *meta.View
	Changed() <-chan struct{}
	// Fresh returns once View holds all that was committed before the call.
	Fresh(ctx context.Context) error
	Propose(ctx context.Context, cmd *wire.MetaCommand) error
	// MemberState returns what this node knows of a member, which may be itself.
	MemberState(node string) meta.MemberState
	// Running reports whether any node within reach counts a member as up.
	Running(node string) bool
}

// Options of a Controller.
type Options struct {
	Node          string
	Cluster       Cluster
	Ask           func(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error) // calls another node
	Disk          Disk
	IsQuarantined func(id api.TableID, node string) bool
	OwnerOf       func(table string) string // "" if no owner is known
	Waits         func() []wire.MoveWait    // the moves that this node carries out
	Events        func(api.Event)           // must not block
	Log           *slog.Logger
	// SettleAfter is the time for which leases must be stable before optional moves start; 0: 30 s.
	SettleAfter time.Duration
}

// Controller runs the balancer. Its methods may be called from any goroutine.
type Controller struct {
	o      Options
	local  localUsage
	survey survey
	mu     struct {
		sync.Mutex
		leases      []wire.Lease
		leasesSince time.Time
		view        *meta.View // of the last input
		manual      bool       // an operator moves a table in that view
		manualUntil time.Time
		downSince   map[outage]time.Time
		changes     changes
	}
}

// outage identifies a member's time without a lease. Another disk or incarnation starts a new one.
type outage struct {
	replica uint64
	last    api.Incarnation
}

// New returns a Controller that moves nothing until Run.
func New(o Options) *Controller {
	o.SettleAfter = cmp.Or(o.SettleAfter, settleAfter)
	return &Controller{o: o, local: localUsage{node: o.Node, disk: o.Disk}, survey: survey{turn: make(chan struct{}, 1)}}
}

// Run emits events and, while this node leads the metadata, balances, until ctx ends.
func (c *Controller) Run(ctx context.Context) error {
	seen := c.o.Cluster.View()
	var idleUntil time.Time
	for ctx.Err() == nil {
		change := c.o.Cluster.Changed()
		in := c.input()
		if in.View != seen {
			c.emit(seen, in.View)
			seen = in.View
			idleUntil = time.Time{}
		}
		c.local.track(in.View)
		if in.Leader == c.o.Node && in.View.Level >= wire.LevelScale && time.Now().After(idleUntil) && c.step(ctx) {
			idleUntil = time.Now().Add(idleEvery)
		}
		sleep.For(ctx, minRoundInterval)
		sleep.OrWake(ctx, notify.UntilTick(maxRoundInterval), change)
	}
	return nil
}

// step proposes the balancer's next command. It reports whether there is none, and no timer
// could bring one.
func (c *Controller) step(ctx context.Context) (idle bool) {
	in, _ := c.measured(ctx, idleEvery)
	if balance.Next(in) == nil {
		return in.Paused() == ""
	}
	in, _ = c.measured(ctx, surveyFresh) // earlier moves have used disk space
	cmd := balance.Next(in)
	if cmd == nil || in.Leader != c.o.Node {
		return false
	}
	limited, cancel := context.WithTimeout(ctx, proposeLimit)
	defer cancel()
	if err := c.propose(limited, in.View, cmd); err != nil && ctx.Err() == nil && api.CodeOf(err) != api.CodePreconditionFailed {
		c.o.Log.WarnContext(ctx, "balancer command failed", "command", cmd.Kind.String(), "error", err)
		sleep.For(ctx, maxRoundInterval)
	}
	return false
}

// propose commits a command of the balancer. A node is forgotten only after its key is listed as revoked, so that no
// crash between the two commands leaves the key valid.
func (c *Controller) propose(ctx context.Context, view *meta.View, cmd *wire.MetaCommand) error {
	if cmd.Kind != wire.MetaForgetNodes {
		return c.o.Cluster.Propose(ctx, cmd)
	}

	if revoked := revocationsOfRemoved(view, cmd.Nodes); len(revoked) > 0 {
		merge := wire.KeysCommand{Action: wire.KeysMerge, Past: wire.Past{Revoked: revoked}}
		if err := c.o.Cluster.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaKeys, Keys: merge}); err != nil {
			return err
		}
	}
	return c.o.Cluster.Propose(ctx, cmd)
}

// revocationsOfRemoved returns the revocations of the keys that retired nodes have in files. They are deferred, and take
// effect when the nodes are forgotten. It spares a key that another member needs, and leaves enrolled keys to the registry.
func revocationsOfRemoved(view *meta.View, nodes []string) []wire.Revocation {
	var revoked []wire.Revocation
	for _, node := range nodes {
		presented, isKnown := view.PresentedBy(node)
		isNeeded := slices.ContainsFunc(view.Presented, func(other wire.Presented) bool {
			return other.Key == presented.Key && !slices.Contains(nodes, other.Node)
		})
		if !isKnown || isNeeded || view.EnrolledKey(presented.Key) != nil {
			continue
		}

		revoked = append(revoked, wire.Revocation{
			Serial:          presented.Serial,
			Key:             presented.Key,
			Reason:          "key of node " + node + ": removed from the cluster",
			RevocationState: wire.RevocationState{Deferred: true},
		})
	}
	return revoked
}

// input updates the timers from the current view, and returns the cluster without sizes.
func (c *Controller) input() *balance.Input {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.o.Cluster.View()
	now := time.Now()
	if !slices.Equal(v.Leases, c.mu.leases) {
		c.mu.leases = v.Leases
		c.mu.leasesSince = now
	}
	in := &balance.Input{
		View: v, IsQuarantined: c.o.IsQuarantined, OwnerOf: c.o.OwnerOf, Nodes: map[string]balance.Node{},
		Unsettled: c.mu.leasesSince.Add(c.o.SettleAfter).Sub(now),
	}
	if v != c.mu.view {
		c.mu.view = v
		c.mu.manual = slices.ContainsFunc(v.Tables, movedByOperator)
	}
	if v.Balancing.Off {
		c.mu.manualUntil = time.Time{}
	} else if c.mu.manual {
		c.mu.manualUntil = now.Add(manualPause)
	}
	c.mu.changes.track(v, now)
	in.Unchanged = now.Sub(c.mu.changes.last)
	in.Manual = c.mu.manualUntil.Sub(now)
	downSince := map[outage]time.Time{}
	for _, m := range v.Members {
		state := c.o.Cluster.MemberState(m.Node)
		if state.Leads {
			in.Leader = m.Node
		}
		n := balance.Node{Heard: state.InContact, Full: state.DiskFull, Running: c.o.Cluster.Running(m.Node)}
		if key := (outage{m.Replica, m.Last}); !v.Live(m.Node) && !n.Running {
			downSince[key] = cmp.Or(c.mu.downSince[key], now)
			n.Down = now.Sub(downSince[key])
		}
		in.Nodes[m.Node] = n
	}
	c.mu.downSince = downSince
	return in
}

// movedByOperator reports whether `tidal tables move` is moving a table. A replaced disk and a new
// replica count have the same reason, but no route from one node to another.
func movedByOperator(t *wire.Table) bool {
	if t.Reason != wire.ReasonOperator || !t.Moving() {
		return false
	}
	from, to := t.Route()
	return len(from) == 1 && len(to) == 1 && from[0] != to[0]
}

// measured is input with sizes and disk space that are no older than maxAge.
func (c *Controller) measured(ctx context.Context, maxAge time.Duration) (*balance.Input, *usage) {
	u := c.usage(ctx, maxAge)
	in := c.input()
	in.Bytes = u.bytes
	for node, n := range in.Nodes {
		room, answered := u.room[node]
		n.Room = room
		n.Silent = !answered
		in.Nodes[node] = n
	}
	c.mu.Lock()
	overdue := c.mu.changes.overdue(u.at) // the survey knows nothing of later moves
	c.mu.Unlock()
	in.Stalls = u.stalls(in, overdue)
	return in, u
}
