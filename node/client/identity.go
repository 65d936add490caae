package client

import (
	"fmt"
	"slices"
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
