package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// Limits for querying the nodes.
const (
	// quorumTimeout limits the wait for a status that a quorum has confirmed. After it, freshStatus
	// looks for the cause of the delay.
	quorumTimeout = 6 * time.Second

	// endpointTimeout is the time that the endpoints get to return a confirmed status, before the
	// metadata leader is also asked directly.
	endpointTimeout = 1500 * time.Millisecond

	// A follower learns the commit index one heartbeat late, so even a healthy replica may seem to
	// lag. View therefore polls up to catchUpPolls times, with a pause of catchUpInterval.
	catchUpPolls    = 3
	catchUpInterval = 150 * time.Millisecond
)

// Cluster implements roll.System for a cluster of tidal nodes. It is also the Driver that restarts them
// in place.
type Cluster struct {
	Client *client.Client
	// Binary is the SHA-256 of the binary to restart the nodes with. If it is empty, they use their
	// installed binary.
	Binary string
	// Targets replaces Binary for some nodes, as in Options.
	Targets map[string]plans.Target

	mu struct {
		sync.Mutex
		addresses map[string]string // each node's address in the last view
	}
}

// Capabilities implements roll.System.
func (c *Cluster) Capabilities() roll.Capabilities {
	return roll.Capabilities{ViewWithoutLinks: c.ViewWithoutLinks, Running: c.Running, Programs: c.Programs}
}

// View implements roll.System. It queries each node directly. A node that does not answer counts
// as unhealthy.
func (c *Cluster) View(ctx context.Context) (*clusterview.View, error) {
	return c.view(ctx, c.addLinks)
}

// ViewWithoutLinks is View without the probes of the links between the nodes.
func (c *Cluster) ViewWithoutLinks(ctx context.Context) (*clusterview.View, error) {
	return c.view(ctx, func(_ context.Context, v *clusterview.View) { v.LinksSkipped = true })
}

func (c *Cluster) view(ctx context.Context, addLinks func(context.Context, *clusterview.View)) (*clusterview.View, error) {
	at := time.Now()
	s, err := c.freshStatus(ctx)
	if err != nil {
		return nil, err
	}

	v := membersOf(&s)
	v.At = at
	if err = checkReleases(&s); err != nil {
		return nil, err
	}
	c.remember(v)
	addLinks(ctx, v)

	// The nodes are asked at least twice. The first answers give each table's commit index, and the later ones show
	// which replicas have applied it.
	targets := catchUpTargets{}
	held := c.queryNodes(ctx, v, &s)
	for n := range catchUpPolls {
		if n > 0 && !sleep.For(ctx, catchUpInterval) {
			break
		}
		// A table without a target may have just changed its owner, so fetch the owners again.
		if n > 0 && len(targets) < len(s.Tables) {
			if now, again := c.confirmedStatus(ctx); again == nil {
				s.Tables = now.Tables
			}
		}

		adoptOwners(s.Tables, held)
		targets.addMissing(s.Tables, held)
		held = c.queryNodes(ctx, v, &s)
		if ctx.Err() != nil {
			if n == 0 {
				return nil, fmt.Errorf("not every node could be asked: %w", ctx.Err())
			}
			break // keep the result of the previous poll
		}

		v.Tables = v.Tables[:0]
		for _, t := range s.Tables {
			v.Tables = append(v.Tables, tableOf(&t, targets, held))
		}
		if !slices.ContainsFunc(v.Tables, func(t clusterview.Table) bool { return hasLaggingReplica(v, &t) }) {
			break
		}
	}
	return v, nil
}

// checkReleases refuses a cluster in which a node that is too old runs. The lease of a member that is down may still
// name the release with which it ran last, which says nothing about its next start.
func checkReleases(s *api.Status) error {
	for _, member := range s.Members {
		if !member.Live || member.Lease == nil {
			continue
		}
		if err := api.CheckNodeRelease(member.Node, member.Lease.Version); err != nil {
			return err
		}
	}
	return nil
}

// freshStatus returns the cluster's status, confirmed by a quorum. If that fails because the
// cluster is degraded, the error lists the problems that `tidal status` would show.
func (c *Cluster) freshStatus(ctx context.Context) (api.Status, error) {
	s, err := c.confirmedStatus(ctx)
	if err == nil {
		return s, nil
	}
	o, overviewErr := c.Client.Overview(ctx, api.TableQuery{})
	if overviewErr != nil {
		return s, err
	}
	var causes []string
	for _, f := range o.Findings() {
		if !f.Planned {
			causes = append(causes, f.Text)
		}
	}
	if len(causes) == 0 { // the cluster is only slow
		return c.Client.FreshStatus(ctx)
	}
	return s, fmt.Errorf("%s: %w", phrase.FirstItems("", causes, "; "), err)
}

// confirmedStatus asks the endpoints for a status that a quorum confirms. An endpoint that is cut
// off from the metadata leader cannot give one, so the leader is then asked at its own address.
func (c *Cluster) confirmedStatus(ctx context.Context) (api.Status, error) {
	ctx, cancel := progress.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	var fromLeader *api.Status
	var detour sync.WaitGroup
	detour.Go(func() {
		if !sleep.For(ctx, endpointTimeout) {
			return
		}
		fromLeader = c.leaderStatus(ctx)
		if fromLeader != nil {
			cancel()
		}
	})
	s, err := c.Client.FreshStatus(ctx)
	cancel()
	detour.Wait()
	if fromLeader != nil {
		return *fromLeader, nil
	}
	return s, err
}

// leaderStatus returns a confirmed status from the metadata leader, or nil.
func (c *Cluster) leaderStatus(ctx context.Context) *api.Status {
	best, err := c.Client.BestStatus(ctx, api.TableQuery{})
	if err != nil {
		return nil
	}
	leader, known := membersOf(&best).Node(best.MetaLeader)
	if !known {
		return nil
	}
	s, err := c.Client.FreshStatusOf(ctx, leader.Address)
	if err != nil {
		return nil
	}
	return &s
}

// membersOf returns a view that has a node for each member in s, and no tables yet.
func membersOf(s *api.Status) *clusterview.View {
	v := &clusterview.View{}
	v.Cluster = s.Cluster
	v.ClusterID = s.ClusterID.String()
	v.MetaLeader = s.MetaLeader
	for _, m := range s.Members {
		n := clusterview.Node{ID: m.Node, Address: m.Address, Disk: m.Disk.String(), MetaVoter: m.Voter}
		if l := m.Lease; l != nil {
			n.Address = l.Address
			n.Zone = l.Zone
			n.Version = l.Version
			n.Incarnation = l.Incarnation.String()
			n.Draining = l.Draining
		}
		v.Nodes = append(v.Nodes, n)
	}
	slices.SortFunc(v.Nodes, func(a, b clusterview.Node) int { return strings.Compare(a.ID, b.ID) })
	return v
}

// hasLaggingReplica reports whether the table has a lagging replica on a live node.
func hasLaggingReplica(v *clusterview.View, t *clusterview.Table) bool {
	return slices.ContainsFunc(t.Replicas, func(r clusterview.Replica) bool {
		n, ok := v.Node(r.Node)
		return ok && n.Live() && !r.Level
	})
}

func (c *Cluster) remember(v *clusterview.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.addresses == nil {
		c.mu.addresses = map[string]string{}
	}
	for _, n := range v.Nodes {
		c.mu.addresses[n.ID] = n.Address
	}
}

func (c *Cluster) address(node string) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a, ok := c.mu.addresses[node]
	if !ok {
		return "", fmt.Errorf("the address of node %s is not known", node)
	}
	return a, nil
}

// queryNodes asks each node that has a lease for its local status, and updates the node in the
// view. It returns the tables that each node holds.
func (c *Cluster) queryNodes(ctx context.Context, v *clusterview.View, s *api.Status) map[string]map[api.TableID]api.LocalTable {
	out := make([]map[api.TableID]api.LocalTable, len(v.Nodes))
	roll.AskEach(v.Nodes, func(i int, _ clusterview.Node) {
		n := &v.Nodes[i]
		if n.Incarnation == "" || n.Silent != "" {
			return
		}

		var err error
		if out[i], err = c.queryNode(ctx, n, s); err != nil && ctx.Err() == nil { // the caller's timeout is not the node's fault
			n.Silent = err.Error()
		}
	})
	all := map[string]map[api.TableID]api.LocalTable{}
	for i := range v.Nodes {
		all[v.Nodes[i].ID] = out[i]
	}
	return all
}

func (c *Cluster) queryNode(ctx context.Context, n *clusterview.Node, s *api.Status) (map[api.TableID]api.LocalTable, error) {
	ctx, cancel := progress.WithTimeout(ctx, roll.NodeTimeout)
	defer cancel()
	l, err := c.Client.LocalStatus(ctx, n.Address)
	if err != nil {
		return nil, err
	}
	if l.Incarnation.String() != n.Incarnation {
		return nil, fmt.Errorf("a process with another boot id, %s, answers at its address", l.Incarnation)
	}

	held := map[api.TableID]api.LocalTable{}
	i := slices.IndexFunc(s.Members, func(m api.Member) bool { return m.Node == n.ID })
	// The status s says what the endpoint has heard about this node, which depends on the link
	// between the two. Clear those fields, so that only the node's own report counts.
	member := s.Members[i]
	member.Silent = nil
	member.DiskFull = false
	seen := (&api.Overview{Status: *s}).View(&member, &l, "")
	n.Wrong = notReady(&seen)
	n.CutOff = l.Apart()
	n.Crashing = l.CrashesRepeatedly()
	n.Unfit = slices.ContainsFunc(l.Reasons, func(r api.Reason) bool {
		return slices.Contains([]string{"stalled", "disk-full", "meta-behind", "draining", "stopping"}, r.Code)
	})

	n.Claim = ""
	// Ignore a claim that a roll has made on the node's drain, because the roll lock already keeps
	// two rolls apart.
	if l.Claim != nil && l.Claim.Roll == 0 {
		n.Claim = l.Claim.By
	}

	n.Owned = 0
	for _, t := range l.Tables {
		quarantined := func(r api.Reason) bool { return r.Code == "replica-differs" && r.Table == t.Name }
		if t.Owns || !slices.ContainsFunc(l.Reasons, quarantined) {
			held[t.ID] = t
		}
		if t.Owns {
			n.Owned++
		}
	}
	return held, nil
}

// notReady returns the reasons why a node that answered is not serving.
func notReady(v *api.MemberView) []string {
	if v.State == api.MemberServing {
		return nil
	}
	var out []string
	// Leave out the description of a drain if there are other reasons. It includes the time until
	// the claim expires, and stallDetector would mistake that falling number for progress.
	if v.State != api.MemberDraining || len(v.Local.Reasons) == 0 {
		out = append(out, v.Why)
	}
	for _, r := range v.Local.Reasons {
		if text := r.String(); !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	return out
}

// adoptOwners corrects the owner of each table from held, which has the nodes' own reports. This is
// needed because the endpoint that listed the tables does not learn of an owner that it cannot
// hear. If two nodes both report that they own a table, the one with the later raft term wins.
func adoptOwners(tables []api.Table, held map[string]map[api.TableID]api.LocalTable) {
	for i := range tables {
		t := &tables[i]
		for _, r := range t.Replicas {
			if local := held[r.Node][t.ID]; local.Owns && local.Term >= t.Term {
				t.Owner = r.Node
				t.Term = local.Term
			}
		}
	}
}

// catchUpTargets holds the commit index of each table at the first query. A replica has caught up
// once it has applied that index.
type catchUpTargets map[api.TableID]uint64

// addMissing records the commit index of each table that has no target yet, provided that its owner
// confirms that it owns the table.
func (f catchUpTargets) addMissing(tables []api.Table, held map[string]map[api.TableID]api.LocalTable) {
	for _, t := range tables {
		if l, ok := held[t.Owner][t.ID]; ok && l.Owns {
			if _, known := f[t.ID]; !known {
				f[t.ID] = l.Commit
			}
		}
	}
}

// tableOf converts a table for the view, and marks the replicas that have caught up.
func tableOf(t *api.Table, targets catchUpTargets, held map[string]map[api.TableID]api.LocalTable) clusterview.Table {
	out := clusterview.Table{Name: t.Name, Owner: t.Owner, Place: t.Place, Closed: t.Restore.Closed}
	target, known := targets[t.ID]
	for _, r := range t.Replicas {
		out.Moving = out.Moving || r.Leaving || !r.Voter
		if !r.Voter {
			continue
		}
		l, ok := held[r.Node][t.ID]
		// A node that has lost its disk holds a replica with another id, which does not count.
		present := ok && l.Replica == r.ID
		out.Replicas = append(out.Replicas, clusterview.Replica{Node: r.Node, Level: known && present && l.Applied >= target})

		if known && present && l.Applied < target {
			out.Lagging = append(out.Lagging, clusterview.LaggingReplica{Node: r.Node, MissingEntries: target - l.Applied, SnapshotBytes: l.SnapshotBytes})
		}
	}
	return out
}

func nodeOrder(h roll.Hold) api.NodeOrder {
	return api.NodeOrder{TTL: api.DefaultClaim.String(), Roll: h.Roll, Epoch: h.Epoch, By: h.By}
}

// Drain implements roll.System.
func (c *Cluster) Drain(ctx context.Context, node string, h roll.Hold) (int, error) {
	r, err := c.Client.DrainNode(ctx, node, nodeOrder(h))
	return r.Owned, err
}

// Undrain implements roll.System.
func (c *Cluster) Undrain(ctx context.Context, node string, h roll.Hold) error {
	_, err := c.Client.UndrainNode(ctx, node, nodeOrder(h))
	return err
}

// Restart implements roll.Driver: the node execs its binary and rereads its configuration, with its
// port open.
func (c *Cluster) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	o := nodeOrder(h)
	o.Binary = cmp.Or(c.Targets[n.ID].Binary, c.Binary)
	_, err := c.Client.RestartNode(ctx, n.ID, o)
	if errors.Is(err, client.ErrUnreachable) && !errors.Is(err, client.ErrTLS) {
		return &api.Error{Code: api.CodeNotReady, Message: err.Error()}
	}
	return err
}

// Routes implements roll.System.
func (c *Cluster) Routes(ctx context.Context, node string) ([]string, error) {
	s, err := c.Client.Status(ctx)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	var out []string
	roll.AskEach(s.Members, func(_ int, m api.Member) {
		if m.Lease == nil || m.Node == node {
			return
		}

		call, cancel := progress.WithTimeout(ctx, roll.NodeTimeout)
		defer cancel()
		now, err := c.Client.StatusOf(call, m.Lease.Address)

		mu.Lock()
		defer mu.Unlock()

		// A table with a single replica cannot move, so it does not count. A peer that is silent does, because its
		// routes are unknown.
		isRoutedToNode := func(t api.Table) bool { return t.Owner == node && len(t.Replicas) > 1 }
		if err != nil || slices.ContainsFunc(now.Tables, isRoutedToNode) {
			out = append(out, m.Node)
		}
	})
	slices.Sort(out)
	return out, nil
}

// discover fetches the nodes' addresses, unless they are known already. View normally stores them,
// but a resumed roll reads the request counts before it takes its first view.
func (c *Cluster) discover(ctx context.Context) error {
	c.mu.Lock()
	knowsAddresses := c.mu.addresses != nil
	c.mu.Unlock()
	if knowsAddresses {
		return nil
	}
	s, err := c.Client.Status(ctx)
	if err == nil {
		c.remember(membersOf(&s))
	}
	return err
}

// Requests implements roll.System.
func (c *Cluster) Requests(ctx context.Context, node string) (api.RequestReport, error) {
	if err := c.discover(ctx); err != nil {
		return api.RequestReport{}, err
	}
	a, err := c.address(node)
	if err != nil {
		return api.RequestReport{}, err
	}
	return c.Client.Requests(ctx, a)
}
