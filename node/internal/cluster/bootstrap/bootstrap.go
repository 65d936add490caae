package bootstrap

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
)

// Net calls nodes by their addresses.
type Net interface {
	CallAddress(ctx context.Context, url string, method wire.Method, payload []byte) (wire.Hello, []byte, error)
}

// Options configure a Bootstrap.
type Options struct {
	Node      string            // own id
	Name      string            // of the cluster
	Members   map[string]string // the configured list: node to URL
	Join      []string          // URLs of members of a running cluster
	Advertise string            // own URL
	Zone      string
	Version   string // of the release
	Levels    api.Levels
	Identity  identity.Identity
	DB        *store.DB
	Net       Net
	Log       *slog.Logger
	// Predecessor is the cluster that the new one is recovered from, or zero.
	Predecessor api.ClusterID

	PartVoters bool // a defect for tests: absent founders are not voters
}

// Bootstrap makes this node a member of a cluster, once. It is safe for concurrent use.
type Bootstrap struct {
	o        Options
	formed   chan struct{}   // closed once the node is a member
	suspects chan wire.Hello // capacity 1: a caller from another cluster of this name
	agreed   agreement       // only Run uses it

	mu struct {
		sync.Mutex
		formation   *wire.Formation       // nil until then
		replica     uint64                // raft id in the meta group of a node that was admitted later; else 0
		waiting     string                // the reason that the node is no member yet
		undelivered map[string]string     // by founder: the reason that it lacks the formation
		logged      time.Time             // last log line about either
		callers     map[string]wire.Hello // by node: the members of a cluster that called before this node had one
	}
}

// New returns a Bootstrap that starts from the stored identity.
func New(o Options) *Bootstrap {
	bs := &Bootstrap{o: o, formed: make(chan struct{}), suspects: make(chan wire.Hello, 1)}
	bs.mu.undelivered = map[string]string{}
	bs.mu.callers = map[string]wire.Hello{}
	if f := o.Identity.Formation; f != nil {
		bs.mu.formation = f
		bs.mu.replica = o.Identity.Replica
		close(bs.formed)
	}
	return bs
}

// Waiting returns the reason that the node is no member yet.
func (bs *Bootstrap) Waiting() string {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.mu.waiting
}

// Undelivered returns a message for each founder that has not accepted the formation.
func (bs *Bootstrap) Undelivered() []string {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return slices.Sorted(maps.Values(bs.mu.undelivered))
}

// Formed reports whether the node is a member of a cluster.
func (bs *Bootstrap) Formed() bool { return bs.Formation() != nil }

// Formation returns the founding record of this node's cluster, or nil.
func (bs *Bootstrap) Formation() *wire.Formation {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.mu.formation
}

// Admitted reports whether this node came to the cluster after it had formed, or
// came back without its data.
func (bs *Bootstrap) Admitted() bool {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.mu.replica != 0
}

// Replica returns the raft id of this node's replica of the meta group, or 0.
func (bs *Bootstrap) Replica() uint64 {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	switch {
	case bs.mu.formation == nil:
		return 0
	case bs.mu.replica != 0:
		return bs.mu.replica
	}
	return bs.mu.formation.Replica(bs.o.Node)
}

// logInterval is the minimum time between log lines about a delayed formation.
const logInterval = 10 * time.Second

// Run makes this node a member of a cluster. To form a new one, every listed member must answer with
// an empty disk and the same list, and no existing cluster may call any of them. The lowest id then
// proposes the cluster, and each member stores its single acceptance before it responds. While a
// member is missing, Run waits and logs its name.
func (bs *Bootstrap) Run(ctx context.Context) error {
	// The proposal can arrive during a request for admission, which the cluster cannot answer without this node's vote.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-bs.formed:
			cancel()
		case <-ctx.Done():
		}
	}()
	for !bs.Formed() {
		why, err := bs.formOrJoin(ctx)
		if err != nil || bs.Formed() {
			return err
		}
		bs.setWaiting(why)
		if !sleep.For(ctx, 250*time.Millisecond) {
			return nil
		}
	}
	return nil
}

// setWaiting records the reason for waiting. Logging is limited by time, not by changes of the text,
// because dial errors contain a different port each time.
func (bs *Bootstrap) setWaiting(why string) {
	bs.mu.Lock()
	due := why != "" && why != listening && time.Since(bs.mu.logged) > logInterval
	if due {
		bs.mu.logged = time.Now()
	}
	bs.mu.waiting = why
	bs.mu.Unlock()
	if due {
		bs.o.Log.Warn("waiting to form the cluster", "reason", why)
	}
}

// becomeMember stores this node's membership permanently, as a founder or as a node admitted with the given
// metadata replica.
func (bs *Bootstrap) becomeMember(f *wire.Formation, replica uint64) error {
	if replica == f.Replica(bs.o.Node) {
		replica = 0 // a founder that missed the proposal
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if bs.mu.formation != nil {
		if bs.mu.formation.ClusterID == f.ClusterID {
			return nil
		}
		return apierr.Forbidden("node %s belongs to cluster id %s already", bs.o.Node, bs.mu.formation.ClusterID)
	}
	if err := identity.WriteMembership(bs.o.DB, f, replica); err != nil {
		return err
	}
	bs.mu.formation = f
	bs.mu.replica = replica
	bs.mu.waiting = ""
	close(bs.formed)
	if replica != 0 {
		bs.o.Log.Info("admitted to the cluster", "cluster", f.Cluster, "cluster_id", f.ClusterID.String(), "replica", replica)
		return nil
	}
	bs.o.Log.Info("the cluster forms", "cluster", f.Cluster, "cluster_id", f.ClusterID.String(), "members", len(f.Members))
	return nil
}
