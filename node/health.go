package node

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certwatch"
	"tidal/node/internal/cluster"
	"tidal/node/internal/identity"
	"tidal/node/internal/owner"
	"tidal/node/internal/ready"
	"tidal/node/internal/server"
	"tidal/node/internal/space"
)

// liveAfter is the stall duration at which the liveness probe fails. A failed probe restarts the
// node, so a briefly slow disk must not trigger it.
const liveAfter = 10 * time.Second

// state reports the node's status and health.
type state struct {
	identity identity.Identity
	version  string
	started  time.Time
	phase    *atomic.Pointer[ready.Phase]
	cluster  *cluster.Cluster
	tables   *owner.Tables
	server   *server.Server
	space    *space.Monitor
	watchdog *watchdog
	certs    *certwatch.Watcher
	requests *requests
}

// Status implements server.State.
func (s *state) Status() api.Status { return s.cluster.Status() }

// Fresh implements server.State.
func (s *state) Fresh(ctx context.Context) error { return s.cluster.Metadata.Fresh(ctx) }

// Local implements server.State.
func (s *state) Local(tables bool) api.LocalStatus {
	reasons := s.reasons()
	out := api.LocalStatus{
		Ready: len(reasons) == 0, Reasons: reasons, Started: s.started.UTC(), Claim: s.cluster.Drain.Claim(),
		Owned: s.cluster.Placement.Owned(), Held: s.tables.Len(), Space: s.space.Report(), Requests: s.Requests().Total,
		Node: s.identity.Incarnation.Node, Incarnation: s.identity.Incarnation, Disk: s.identity.Disk,
		Version: s.version, Draining: s.cluster.Draining(), Phase: string(*s.phase.Load()),
		ClusterID: s.cluster.ID(), Tables: []api.LocalTable{},
		Certificate: s.certs.Expiry(), Certificates: s.certs.Report(), Connections: s.certs.Connections(),
		Process: processUsage(s.server.Connections()), Members: s.cluster.Roster.MemberAddresses(), WaitingSnapshots: s.space.Waiting(),
	}
	if !tables {
		return out
	}
	for _, l := range s.tables.All() {
		out.Tables = append(out.Tables, api.LocalTable{
			Name: l.Name, ID: l.ID, Replica: strconv.FormatUint(l.State.Replica, 16), Leads: l.State.Leads,
			Owns: l.State.Owns, Term: l.State.Term, Commit: l.Commit, Applied: l.Applied,
		})
	}
	return out
}

// Health implements server.State.
func (s *state) Health(check server.Check) api.Health {
	h := api.Health{Status: "ok", Node: s.identity.Incarnation.Node, Phase: string(*s.phase.Load())}
	switch check {
	case server.CheckLive:
		if stalledFor, _ := s.watchdog.stall(); stalledFor >= max(liveAfter, s.watchdog.stallAfter) {
			h.Reasons = []api.Reason{ready.Stalled(stalledFor)}
		}
	case server.CheckStartup:
		if p := *s.phase.Load(); p == ready.Prepare || p == ready.Listen || p == ready.Start {
			h.Reasons = s.reasons()
		}
	case server.CheckReady:
		h.Reasons = s.reasons()
	}
	if len(h.Reasons) > 0 {
		h.Status = "unavailable"
	}
	return h
}

// reasons lists the reasons that the node is not ready; none if it is.
func (s *state) reasons() []api.Reason {
	in := ready.Input{Phase: *s.phase.Load()}
	s.cluster.Replicas.Ready(&in)
	if stalledFor, stalled := s.watchdog.stall(); stalled {
		in.Stalled = stalledFor
	}
	in.Full = s.space.FullReason()
	for _, l := range s.tables.Quarantined() {
		in.Quarantined = append(in.Quarantined, l.Name)
	}
	out := ready.Reasons(in)
	if len(out) == 0 {
		return nil
	}
	s.space.Explain(out)
	explain(out, s.cluster.Lease.Waiting())
	for _, why := range s.cluster.Gate.RefusedBy() {
		out = append(out, api.Reason{Code: "refused", Detail: why})
	}
	return out
}

// explain appends the waiting message to the most relevant reason.
func explain(reasons []api.Reason, waiting string) {
	if waiting == "" {
		return
	}
	for _, code := range []string{"forming", "no-lease", "starting"} {
		for i := range reasons {
			if reasons[i].Code == code {
				reasons[i].Detail += ": " + waiting
				return
			}
		}
	}
}

// Requests implements server.State.
func (s *state) Requests() api.RequestReport {
	out := api.RequestReport{Node: s.identity.Incarnation.Node, Incarnation: s.identity.Incarnation, Before: s.requests.before}
	out.Total, out.Recent = s.requests.counts(time.Now())
	return out
}
