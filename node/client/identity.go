package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
)

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	Member   string // an address that still answers with Want; "" if none was needed to decide
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string {
	if e.Member == "" {
		return fmt.Sprintf("%s belongs to another cluster: its cluster id is %s, and %s is expected", e.Endpoint, e.Got, e.Want)
	}
	return fmt.Sprintf("%s belongs to another cluster: its cluster id has changed to %s, while %s still answers with the former id %s",
		e.Endpoint, e.Got, e.Member, e.Want)
}

// FormerCluster is a cluster that the endpoints belonged to. It may only have been down when they changed, so Choose
// keeps asking its members for 30 days.
type FormerCluster struct {
	Cluster api.ClusterID `json:"cluster_id"`
	Members []string      `json:"members,omitempty"`
	Left    time.Time     `json:"left"` // time at which the change was seen
}

const (
	formerFor = 30 * 24 * time.Hour
	maxFormer = 4
)

// follow takes on the cluster id of an endpoint, and records the last one as former.
func (ch *choice) follow(p *probe) error {
	h, id := &ch.hints, p.status.ClusterID
	if want := ch.c.o.Cluster; !want.IsZero() {
		return &ChangedClusterError{Endpoint: p.address, Got: id, Want: want}
	}
	ch.changed = !h.Cluster.IsZero()
	if ch.changed {
		h.Former = slices.DeleteFunc(h.Former, func(f FormerCluster) bool { return f.Cluster == id })
		h.Former = append(h.Former, FormerCluster{Cluster: h.Cluster, Members: h.Members, Left: time.Now()})
		h.Former = h.Former[max(0, len(h.Former)-maxFormer):]
	}
	h.Cluster, h.Members = id, nil
	return nil
}

// witnesses returns the addresses at which a former cluster may still answer.
func (ch *choice) witnesses() []string {
	var out []string
	if ch.changed {
		out = slices.Clone(ch.c.endpoints)
	}
	for _, f := range ch.hints.Former {
		out = append(out, ch.c.usable(f.Members)...)
	}
	return out
}

// awaitsWitness reports whether a former cluster may yet answer. The run that sees the change waits as long as it can.
func (ch *choice) awaitsWitness() bool {
	return slices.ContainsFunc(ch.witnesses(), func(address string) bool {
		_, silent := ch.hints.Silent[address]
		return ch.ranks[address] == rankSilent && (ch.changed || (!silent && !ch.overdue))
	})
}

// checkFormer refuses the endpoints' cluster if a node has answered for a former one.
func (ch *choice) checkFormer() error {
	if ch.first == nil {
		return nil
	}
	for _, f := range ch.hints.Former {
		for i := range ch.identified {
			if p := &ch.identified[i]; p.status.ClusterID == f.Cluster {
				return &ChangedClusterError{Endpoint: ch.first.address, Got: ch.hints.Cluster, Want: f.Cluster, Member: p.address}
			}
		}
	}
	return nil
}

// identity is the cluster that a client talks to.
type identity struct {
	cluster  api.ClusterID
	verified sync.Map // addresses that need no further check
}

// keepIdentity gives the client the result of the run, for sendVerified.
func (ch *choice) keepIdentity() {
	if ch.hints.Cluster.IsZero() || (ch.c.o.Hints == nil && ch.c.o.Cluster.IsZero()) {
		return
	}
	known := &identity{cluster: ch.hints.Cluster}
	for i := range ch.identified {
		if p := &ch.identified[i]; p.status.ClusterID == known.cluster {
			known.verified.Store(p.address, true)
		}
	}
	ch.c.identity.Store(known)
}

// sendVerified is send, after a check of the cluster id of an endpoint that did not tell Choose its own.
func (c *Client) sendVerified(ctx context.Context, endpoint string, q call) (*answer, error) {
	if known := c.identity.Load(); known != nil {
		if err := c.verify(ctx, known, endpoint, q.headerTimeout); err != nil {
			return nil, err
		}
	}
	return c.send(ctx, endpoint, q)
}

func (c *Client) verify(ctx context.Context, known *identity, endpoint string, limit time.Duration) error {
	if _, done := known.verified.Load(endpoint); done {
		return nil
	}
	a, err := c.send(ctx, endpoint, call{method: http.MethodGet, path: briefPath, headerTimeout: limit})
	if silent, ok := errors.AsType[*transportError](err); ok {
		silent.sent = false // the call itself was not
		return err
	}
	var s api.LocalStatus
	if err != nil || decode(a.body, &s) != nil || s.ClusterID.IsZero() {
		return nil //nolint:nilerr // the endpoint names no cluster, and its answer to the call says why
	}
	if s.ClusterID != known.cluster {
		return &ChangedClusterError{Endpoint: endpoint, Got: s.ClusterID, Want: known.cluster}
	}
	known.verified.Store(endpoint, true)
	return nil
}

// briefPath is the status of a node without its tables.
const briefPath = "/cluster/status/local?tables=false"
