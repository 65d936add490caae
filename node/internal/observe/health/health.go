package health

import (
	"context"
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/front/server"
	"tidal/node/internal/observe/crashes"
	"tidal/node/internal/observe/latency"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/sys/process"
)

// liveAfter is the stall duration at which the liveness probe fails. A failed probe restarts the
// node, so a briefly slow disk must not trigger it.
const liveAfter = 10 * time.Second

// Options name the parts that a State reports on.
type Options struct {
	Identity identity.Identity
	Name     string // of the cluster
	Version  string
	Started  time.Time
	Phase    func() ready.Phase
	Cluster  *cluster.Cluster
	Tables   *owner.Tables
	Space    *space.Monitor
	Certs    *certwatch.Watcher
	Renewal  func() *api.RenewalStatus
	// Stall returns the time for which the raft loop has been blocked, and whether that counts as a stall.
	Stall       func() (time.Duration, bool)
	StallCause  func() string
	Connections func() int // of clients
	Requests    func() api.RequestReport
	Latencies   *latency.Meters
	Crashes     *crashes.History
	// RecentRefusals counts the row requests that were refused in the last seconds.
	RecentRefusals func() uint64
	// Config compares the configuration file with the running node.
	Config func() (changed []string, problem string)
	// NextStart describes the binary at the node's path, given the problem that Config has found.
	NextStart func(configProblem string) api.NextStart
	// OnTrial reports whether the running binary waits for a confirmation.
	OnTrial func() bool
	// SnapshotBytes returns what has arrived of a group's snapshot, or 0 without one.
	SnapshotBytes func(group uint64) uint64
}

// State reports the node's status and health. It is safe for concurrent use.
type State struct{ o Options }

// New returns a State.
func New(o Options) *State { return &State{o} }

// Status implements server.State.
func (s *State) Status() api.Status { return s.o.Cluster.Status() }

// Fresh implements server.State.
func (s *State) Fresh(ctx context.Context) error { return s.o.Cluster.Metadata.Fresh(ctx) }

// Minimal returns the part of Local that a client needs to choose a node.
func (s *State) Minimal() api.LocalStatus {
	reasons := s.Reasons()
	return api.LocalStatus{
		Ready: len(reasons) == 0, Reasons: reasons, Started: s.o.Started.UTC(),
		Node: s.o.Identity.Incarnation.Node, Incarnation: s.o.Identity.Incarnation, Disk: s.o.Identity.Disk,
		Version: s.o.Version, Draining: s.o.Cluster.Draining(), Phase: string(s.o.Phase()),
		Cluster: s.o.Name, ClusterID: s.o.Cluster.ID(), Tables: []api.LocalTable{}, Members: s.o.Cluster.Roster.ServingAddresses(),
	}
}

// Local implements server.State.
func (s *State) Local(tables bool) api.LocalStatus {
	out := s.Minimal()
	out.Members = s.o.Cluster.Roster.MemberAddresses()
	out.Claim = s.o.Cluster.Drain.Claim()
	out.Owned = s.o.Cluster.Placement.Owned()
	out.Held = s.o.Tables.Len()
	out.Space = s.o.Space.Report()
	out.WaitingSnapshots = s.o.Space.Waiting()
	out.Requests = s.Requests().Total
	out.Certificate = s.o.Certs.Expiry()
	out.Certificates = s.o.Certs.Report()
	out.Connections = s.o.Certs.Connections()
	out.Handshakes = s.o.Certs.Handshakes(time.Now())
	out.RefusedHandshakes = s.o.Certs.RefusedHandshakes(time.Now())
	out.CertificateLifetime = int64(s.o.Certs.Lifetime() / time.Second)
	out.ConfigChanged, out.ConfigProblem = s.o.Config()
	out.NextStart = new(s.o.NextStart(out.ConfigProblem))
	out.OnTrial = s.o.OnTrial()
	out.Crashes = s.o.Crashes.Recent(time.Now())
	out.RecentRefusals = s.o.RecentRefusals()
	out.Renewal = s.o.Renewal()
	out.Process = process.Usage(s.o.Connections())
	out.Syncs, out.RoundTrips = s.o.Latencies.Recent()
	if !tables {
		return out
	}
	for _, l := range s.o.Tables.All() {
		out.Tables = append(out.Tables, api.LocalTable{
			Name: l.Name, ID: l.ID, Replica: strconv.FormatUint(l.State.Replica, 16), Leads: l.State.Leads,
			Owns: l.State.Owns, Term: l.State.Term, Commit: l.Commit, Applied: l.Applied, SnapshotBytes: s.o.SnapshotBytes(uint64(l.ID)),
		})
	}
	return out
}

// Health implements server.State.
func (s *State) Health(check server.Check) api.Health {
	h := api.Health{Status: "ok", Node: s.o.Identity.Incarnation.Node, Phase: string(s.o.Phase())}
	switch check {
	case server.CheckLive:
		if stalledFor, stalled := s.o.Stall(); stalled && stalledFor >= liveAfter {
			h.Reasons = []api.Reason{ready.Stalled(stalledFor, s.o.StallCause())}
		}
	case server.CheckStartup:
		if p := s.o.Phase(); p == ready.Prepare || p == ready.Listen || p == ready.Start {
			h.Reasons = s.Reasons()
		}
	case server.CheckReady:
		h.Reasons = s.Reasons()
	}
	if len(h.Reasons) > 0 {
		h.Status = "unavailable"
	}
	return h
}

// Reasons lists the reasons that the node is not ready; none if it is.
func (s *State) Reasons() []api.Reason {
	in := ready.Input{Phase: s.o.Phase()}
	s.o.Cluster.Replicas.Ready(&in)
	if stalledFor, stalled := s.o.Stall(); stalled {
		in.Stalled = stalledFor
		in.StallCause = s.o.StallCause()
	}
	in.Full = s.o.Space.FullReason()
	for _, l := range s.o.Tables.Quarantined() {
		in.Quarantined = append(in.Quarantined, l.Name)
	}
	out := ready.Reasons(in)
	if lost := s.o.Cluster.LostWrites(); lost != nil {
		out = slices.Insert(out, 0, api.Reason{Code: "lost-writes", Detail: lost.Message + ": " + lost.Hint})
	}
	if len(out) == 0 {
		return nil
	}
	s.o.Space.Explain(out)
	explain(out, s.o.Cluster.Lease.Waiting())
	for _, why := range s.o.Cluster.Gate.RefusedBy() {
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
func (s *State) Requests() api.RequestReport { return s.o.Requests() }
