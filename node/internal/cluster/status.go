package cluster

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Status describes the cluster as this node sees it.
func (c *Cluster) Status() api.Status {
	s := c.statusHead()
	places := c.Placement.places()
	for _, info := range c.View().Tables {
		s.Tables = append(s.Tables, c.describe(info, places))
	}
	return s
}

// Head returns the status without tables, with the remaining time of each lease.
func (c *Cluster) Head() api.Status {
	s := c.statusHead()
	c.addLeaseTimes(&s)
	return s
}

// statusHead is the status without its tables.
func (c *Cluster) statusHead() api.Status {
	v := c.View()
	s := api.Status{
		Cluster: c.o.Name, Node: c.o.Node, MetaLeader: c.Metadata.leader(), MetaTerm: c.Metadata.state.Load().Term,
		Members: []api.Member{}, Tables: []api.Table{}, Time: time.Now().UTC(), ClusterID: c.ID(),
	}
	for _, m := range v.Members {
		out := api.Member{Node: m.Node, Disk: m.Disk, Address: m.Address, Zone: m.Zone, Voter: m.Voter, Leaving: m.Leaving, Retired: m.Retired}
		out.DiskFull = c.Peers.DiskFull(m.Node)
		out.HoldsLostWrites = c.Roster.holdsLostWrites(&m)
		if l, live := v.Lease(m.Node); live {
			out.Live = true
			out.Lease = &api.Lease{
				Node: m.Node, Incarnation: l.Incarnation, Address: l.Address,
				Version: l.Version, Zone: l.Zone, Draining: l.Draining,
			}
		}
		s.Members = append(s.Members, out)
	}
	c.addContact(&s)
	s.Waiting = c.Lease.Waiting()
	s.Refusals = append(c.Gate.refusals.list(s.Time), c.Gate.refusedBy(s.Time)...)
	return s
}

// addContact adds each peer's silence and last known release.
func (c *Cluster) addContact(s *api.Status) {
	now := time.Now()
	for i := range s.Members {
		m := &s.Members[i]
		if _, at := c.o.Net.Heard(m.Node); m.Node != c.o.Node && !at.IsZero() {
			ms := now.Sub(at).Milliseconds()
			m.Silent = &ms
		}
		if version, ok := c.Roster.versions.Load(m.Node); ok && m.Lease == nil {
			m.LastVersion, _ = version.(string)
		}
	}
}

// addLeaseTimes adds the remaining time of each lease, if this node leads the metadata.
func (c *Cluster) addLeaseTimes(s *api.Status) {
	now := time.Now()
	for i := range s.Members {
		m := &s.Members[i]
		if m.Lease == nil || !c.Metadata.leads() {
			continue
		}
		if left, ok := c.Lease.renewals.remaining(m.Lease.Incarnation, now); ok {
			ms := left.Milliseconds()
			m.Lease.EndsIn = &ms
		}
	}
}

// Describe returns a table's owner, place and replicas, without lags.
func (c *Cluster) Describe(info *wire.Table) api.Table { return c.describe(info, c.Placement.places()) }

func (c *Cluster) describe(info *wire.Table, places map[api.TableID]string) api.Table {
	route, _ := c.Peers.Find(info.Name)
	return api.Table{
		Name: info.Name, ID: info.ID, Owner: route.Owner, Term: route.Term, Place: places[info.ID], Replicas: c.View().Replicas(info),
		Moving: info.MoveReason(), History: info.History.Public(), ReadOnly: info.ReadOnly, Limits: info.Limits, InForce: c.View().LimitsOf(info),
		PreferredZones: info.Zones, ZonesInForce: c.View().ZonesOf(info),
		WantedReplicas: new(info.Wanted), Restore: info.Restore,
	}
}

// NodeStatus describes every member from this node's view.
func (c *Cluster) NodeStatus() []api.Node {
	s := c.Status()
	owned := map[string]int{}
	for _, t := range s.Tables {
		owned[t.Owner]++
	}
	out := make([]api.Node, 0, len(s.Members))
	for _, m := range s.Members {
		out = append(out, api.Node{Member: m, Owned: owned[m.Node], Leads: m.Node == s.MetaLeader})
	}
	return out
}
