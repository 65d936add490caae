package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string {
	return fmt.Sprintf("the endpoints belong to two clusters: %s to cluster id %s, %s to %s",
		e.Endpoints[0], e.Clusters[0], e.Endpoints[1], e.Clusters[1])
}

const (
	chooseLimit = time.Second     // time limit of Choose if no node is ready
	rescueLimit = 5 * time.Second // extended limit while only a fallback member may still respond
	silentFor   = time.Minute     // Choose does not wait for an unresponsive endpoint for this long
)

// Hints are cached facts about a cluster, which speed up the next client.
type Hints struct {
	Cluster api.ClusterID        `json:"cluster_id"`
	Members []string             `json:"members,omitempty"` // advertised addresses
	Silent  map[string]time.Time `json:"silent,omitempty"`  // unresponsive endpoints, with the time of the failure
	Former  []FormerCluster      `json:"former,omitempty"`  // the oldest first
}

// HintStore keeps Hints between clients. Hints may be lost, so it reports no errors.
type HintStore interface {
	Load() Hints
	Save(h Hints)
}

// Choose probes the endpoints and orders them, ready nodes first. Calls run it automatically. It does nothing without
// Options.Choose, Options.Follow or the endpoints of Options.Credentials, or after a run in which a node responded. It returns a *MixedClustersError, a *ChangedClusterError or
// the error of ctx.
func (c *Client) Choose(ctx context.Context) error {
	if !c.nodes.ranked || c.nodes.chosen.Load() {
		return nil
	}
	select {
	case c.nodes.choosing <- struct{}{}:
		defer func() { <-c.nodes.choosing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if c.nodes.chosen.Load() {
		return nil
	}
	if len(c.endpoints) == 1 && c.o.Hints == nil && c.o.Cluster.IsZero() && !c.o.Follow && c.renewer == nil { // there is nothing to choose from
		c.nodes.chosen.Store(true)
		return nil
	}
	ch := &choice{c: c, ranks: map[string]int{}, answers: make(chan probe)}
	if c.o.Hints != nil {
		ch.old = c.o.Hints.Load()
	}
	ch.hints = currentHints(ch.old, c.o.Cluster)
	if err := ch.run(ctx); err != nil {
		return err
	}
	if ch.changed && ctx.Err() != nil {
		return ctx.Err() // the former members had too little time to answer
	}
	if own := c.nodes.cluster.Load(); !ch.hints.Cluster.IsZero() && (own == nil || own.id != ch.hints.Cluster) {
		c.nodes.cluster.Store(newIdentity(ch.hints.Cluster))
	}
	if order := ch.order(); ch.ranks[order[0]] > rankFailed {
		c.nodes.begin(order, ch)
		ch.save()
	}
	if ch.changed && c.o.Changed != nil {
		c.o.Changed(ch.old.Cluster, ch.hints.Cluster)
	}
	return nil
}

// currentHints returns the hints that still hold. An expected cluster id overrides them.
func currentHints(old Hints, expected api.ClusterID) Hints {
	h := Hints{Cluster: cmp.Or(expected, old.Cluster), Silent: map[string]time.Time{}}
	if h.Cluster == old.Cluster {
		h.Members = old.Members
	}
	for e, at := range old.Silent {
		if time.Since(at).Abs() < silentFor {
			h.Silent[e] = at
		}
	}
	for _, f := range old.Former {
		if expected.IsZero() && time.Since(f.Left) < formerFor {
			h.Former = append(h.Former, f)
		}
	}
	return h
}

// begin takes the result of Choose.
func (ch *chooser) begin(order []string, first *choice) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.members = ch.c.usable(first.hints.Members)
	for i := range first.identified {
		ch.recordLocked(&first.identified[i])
	}
	ch.order = order
	ch.chosen.Store(true)
	if !ch.c.o.Once {
		ch.scheduleLocked(followEvery)
	}
}

// Ranks of an address by its answer.
const (
	rankSilent  = iota // no answer yet
	rankFailed         // no connection
	rankRefused        // an error of the API
	rankApart          // the node is not ready, and cannot forward requests either
	rankUnready
	rankReady
)

// probe is the answer from one address.
type probe struct {
	address string
	began   time.Time
	took    time.Duration
	status  api.LocalStatus
	err     error
}

func (p *probe) rank() int {
	_, refused := errors.AsType[*api.Error](p.err)
	switch {
	case refused:
		return rankRefused
	case p.err != nil:
		return rankFailed
	case p.status.Ready:
		return rankReady
	case p.status.Apart() || p.status.ClusterID.IsZero():
		return rankApart
	}
	return rankUnready
}

// choice is one run of Choose.
type choice struct {
	c          *Client
	old, hints Hints
	ranks      map[string]int // of every probed address
	first      *probe         // first answer of an endpoint that is in a cluster
	members    []probe        // responses from fallback members
	identified []probe        // all responses with a cluster id
	changed    bool           // the endpoints answer with another id than in the last run
	late       bool           // nextAfter has passed
	overdue    bool           // chooseLimit has passed
	answers    chan probe
	probes     sync.WaitGroup
}

// run probes all endpoints concurrently, and the other members too if no endpoint is ready within 200 ms.
func (ch *choice) run(ctx context.Context) error {
	defer ch.probes.Wait()
	ctx, cancel := context.WithTimeout(ctx, rescueLimit)
	defer cancel()
	ch.ask(ctx, ch.c.endpoints)
	soon, limit := time.After(nextAfter), time.After(chooseLimit)
	for {
		ch.ask(ctx, ch.witnesses())
		if (ch.late || len(ch.awaited()) == 0) && !ch.awaitsWitness() {
			// A refusal concerns the client's role: other nodes would refuse too.
			if best := ch.ranks[ch.order()[0]]; best == rankReady || best == rankRefused {
				return nil
			}
			ch.ask(ctx, ch.fallbacks())
		}
		if !ch.worthWaiting() && !ch.awaitsWitness() {
			return nil
		}
		select {
		case p := <-ch.answers:
			if err := ch.record(&p); err != nil {
				return err
			}
		case <-limit:
			ch.overdue = true
		case <-soon:
			ch.late = true
		case <-ctx.Done():
			return nil
		}
	}
}

// worthWaiting reports whether a pending response can change the choice. After chooseLimit it waits only if no node has
// responded, and for an endpoint only if its cluster id must be compared: calls try the endpoints anyway.
func (ch *choice) worthWaiting() bool {
	answered := ch.ranks[ch.order()[0]] > rankFailed
	for address, rank := range ch.ranks {
		if rank == rankSilent && (!ch.overdue || (!answered && (!ch.hints.Cluster.IsZero() || !slices.Contains(ch.c.endpoints, address)))) {
			return true
		}
	}
	return false
}

// ask probes the addresses that were not asked yet.
func (ch *choice) ask(ctx context.Context, addresses []string) {
	for _, address := range addresses {
		if _, asked := ch.ranks[address]; asked {
			continue
		}
		ch.ranks[address] = rankSilent
		ch.probes.Go(func() {
			p := ch.c.probe(ctx, address, probeCall())
			if ctx.Err() != nil {
				return
			}
			select {
			case ch.answers <- *p:
			case <-ctx.Done():
			}
		})
	}
}

// awaited returns the endpoints that have not answered and are not known to be silent.
func (ch *choice) awaited() []string {
	return slices.DeleteFunc(slices.Clone(ch.c.endpoints), func(e string) bool {
		_, silent := ch.hints.Silent[e]
		return silent || ch.ranks[e] != rankSilent
	})
}

// fallbacks returns the members' addresses that may replace the endpoints.
func (ch *choice) fallbacks() []string {
	if ch.c.o.Hints == nil {
		return nil
	}
	return ch.c.usable(ch.hints.Members)
}

// usable returns the addresses that have the scheme of the endpoints, so that no hint turns TLS off.
func (c *Client) usable(addresses []string) []string {
	scheme, _, _ := strings.Cut(c.endpoints[0], ":")
	var out []string
	for _, m := range addresses {
		if address, err := checkEndpoint(m); err == nil && strings.HasPrefix(address, scheme+":") {
			out = append(out, address)
		}
	}
	return out
}

// record records an answer. Only the endpoints decide which cluster is meant.
func (ch *choice) record(p *probe) error {
	ch.ranks[p.address] = p.rank()
	delete(ch.hints.Silent, p.address)
	id := p.status.ClusterID
	switch {
	case p.rank() <= rankRefused || id.IsZero():
		return nil
	case !slices.Contains(ch.c.endpoints, p.address):
		ch.members = append(ch.members, *p)
	case ch.first == nil:
		ch.first = p
		if id != ch.hints.Cluster {
			if err := ch.follow(p); err != nil {
				return err
			}
		}
	case id != ch.hints.Cluster:
		return &MixedClustersError{Endpoints: [2]string{ch.first.address, p.address}, Clusters: [2]api.ClusterID{ch.hints.Cluster, id}}
	}
	if id == ch.hints.Cluster && len(p.status.Members) > 0 && (p.status.Ready || len(ch.hints.Members) == 0) {
		ch.hints.Members = p.status.Members
	}
	ch.identified = append(ch.identified, *p)
	return ch.checkFormer()
}

// order returns the endpoints, and the members that answered for the same cluster, the best first.
func (ch *choice) order() []string {
	out := slices.Clone(ch.c.nodes.route())
	for i := range ch.members {
		if p := &ch.members[i]; p.status.ClusterID == ch.hints.Cluster && !slices.Contains(out, p.address) {
			out = append(out, p.address)
		}
	}
	slices.SortStableFunc(out, func(a, b string) int { return cmp.Compare(ch.ranks[b], ch.ranks[a]) })
	return out
}

// save stores the hints if they have changed.
func (ch *choice) save() {
	for _, e := range ch.awaited() {
		ch.hints.Silent[e] = time.Now()
	}
	for _, w := range ch.witnesses() {
		if _, known := ch.hints.Silent[w]; !known && ch.ranks[w] == rankSilent {
			ch.hints.Silent[w] = time.Now()
		}
	}
	h, old := ch.hints, ch.old
	same := h.Cluster == old.Cluster && len(h.Former) == len(old.Former) && slices.Equal(h.Members, old.Members) && maps.EqualFunc(h.Silent, old.Silent, time.Time.Equal)
	if ch.c.o.Hints != nil && !same {
		ch.c.o.Hints.Save(h)
	}
}
