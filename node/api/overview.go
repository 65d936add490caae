package api

import (
	"slices"
	"time"

	"tidal/node/kit/duration"
)

// MemberState is the state of a node in one word.
type MemberState string

// The states of a node.
const (
	MemberServing  MemberState = "serving"   // it has a lease and is ready
	MemberDraining MemberState = "draining"  // it hands its tables over, and owns none
	MemberJoining  MemberState = "joining"   // it answers, and has no lease yet
	MemberNotReady MemberState = "not-ready" // it answers 503 on /health
	MemberStale    MemberState = "stale"     // its last heartbeat is old, and it may be down
	MemberDown     MemberState = "down"      // it has no lease or heartbeat, and does not answer
)

// HeartbeatLate is the age of a node's last heartbeat from which the node counts as silent.
const HeartbeatLate = 500 * time.Millisecond

// Limits past which a certificate or a disk is listed as a finding.
const (
	CertificateSoon = 7 * 24 * time.Hour // before a certificate expires; see LocalStatus.CertificateMargin
	lowSpace        = 0.10               // of a file system is free, and less than lowBytes
	lowBytes        = 16 << 30           // eight times the largest reserve of a node
)

// Overview is a cluster at one moment: the status from the best-informed node, and each member's
// local status. All commands and screens take the state of nodes and tables from it.
type Overview struct {
	Status  Status
	At      time.Time     // when the overview was made
	Age     time.Duration // age of Status at that time
	Members []MemberView  // as in Status.Members
	Roll    *Roll         // the newest roll; nil if there is none, or if it was not read
	Balance *Balance      // nil unless replicas move or nodes leave, or if it was not read
}

// MemberView is a member with its local status.
type MemberView struct {
	Member

	Local *LocalStatus // from the incarnation that holds the lease; nil: none
	Error string       // reason why the node did not answer; "" if it did, or was not asked
	State MemberState
	Why   string // reason for the state; "" while the node serves
}

// View combines a member's record with its local status.
func (o *Overview) View(m *Member, local *LocalStatus, failure string) MemberView {
	v := MemberView{Member: *m, Local: local, Error: failure}
	isOtherRun := local != nil && m.Lease != nil && local.Incarnation != m.Lease.Incarnation
	if isOtherRun {
		v.Local = nil
	}
	v.State, v.Why = o.memberState(&v)

	// Without a metadata leader, the lease of a run that has ended never expires.
	if isOtherRun && v.State == MemberServing && len(local.Reasons) > 0 {
		v.State = MemberNotReady
		v.Why = mainReason(local.Reasons, "")
	}
	return v
}

// memberState returns a member's state and the reason for it.
func (o *Overview) memberState(v *MemberView) (MemberState, string) {
	silent := time.Duration(0)
	if v.Silent != nil {
		silent = time.Duration(*v.Silent) * time.Millisecond
	}
	last := "node " + o.Status.Node + " has not heard it for " + duration.Roughly(silent+o.Age)
	switch {
	case v.Retired:
		return MemberDraining, "it is removed from the cluster, and shuts down"
	case !v.Live && v.Local != nil && (v.Local.Phase == "drain" || v.Local.Phase == "stop"):
		return MemberDraining, "it has given up its lease, and shuts down"
	case v.Local != nil && v.Local.Apart():
		return MemberNotReady, mainReason(v.Local.Reasons, "")
	case !v.Live && v.Local != nil && v.Local.Phase == "serving" && silent > HeartbeatLate:
		return MemberNotReady, "it has lost its lease, and " + last
	case !v.Live && v.Local != nil:
		return MemberJoining, mainReason(v.Local.Reasons, "it answers, and has no lease yet")
	case !v.Live && silent > HeartbeatLate:
		return MemberDown, "it has no lease, and " + last
	case !v.Live:
		return MemberDown, "it has no lease"
	case silent > HeartbeatLate && v.Local == nil && v.Error != "":
		return MemberDown, last + ", and it does not answer"
	case silent > HeartbeatLate:
		return MemberStale, last
	case v.Silent == nil && v.Node != o.Status.Node && v.Local == nil && v.Error != "":
		return MemberDown, "node " + o.Status.Node + " has not heard it since its own start, and it does not answer"
	case v.Local != nil && v.Local.hasReason("disk-full", "stalled"): // it drains, though no operator ordered that
		return MemberNotReady, mainReason(v.Local.Reasons, "")
	case v.DiskFull:
		return MemberNotReady, "its disk is full"
	case v.Leaving:
		return MemberDraining, "it is leaving the cluster"
	case v.Lease != nil && v.Lease.Draining, v.Local != nil && v.Local.hasReason("draining"): // the lease shows it later
		if v.Local != nil && v.Local.Claim != nil {
			return MemberDraining, "claimed by " + v.Local.Claim.By + ", ends in " + v.Local.Claim.EndsIn
		}
		return MemberDraining, "it hands over what it owns"
	case v.Local != nil && !v.Local.Ready:
		return MemberNotReady, mainReason(v.Local.Reasons, "it is not ready")
	}
	return MemberServing, ""
}

// mainReason returns the reason that causes the others.
func mainReason(reasons []Reason, fallback string) string {
	for _, code := range []string{"lost-writes", "refused", "stalled", "isolated", "disk-full"} {
		if i := slices.IndexFunc(reasons, func(r Reason) bool { return r.Code == code }); i >= 0 {
			return reasons[i].String()
		}
	}
	if len(reasons) == 0 {
		return fallback
	}
	return reasons[0].String()
}

// Apart reports whether the node is cut off from its cluster or refused by it.
func (s *LocalStatus) Apart() bool { return s.hasReason("lost-writes", "refused", "isolated") }

func (s *LocalStatus) hasReason(codes ...string) bool {
	return slices.ContainsFunc(s.Reasons, func(r Reason) bool { return slices.Contains(codes, r.Code) })
}

// CertificateMargin returns how long before its expiry the node's certificate is a finding: a sixth of
// its lifetime, and at most CertificateSoon.
func (s *LocalStatus) CertificateMargin() time.Duration {
	life := time.Duration(s.CertificateLifetime) * time.Second
	if life <= 0 {
		return CertificateSoon
	}
	return min(CertificateSoon, life/6)
}

// Hears reports whether the answering node is the member, or receives its heartbeats.
func (s *Status) Hears(m *Member) bool {
	return m.Node == s.Node || (m.Silent != nil && time.Duration(*m.Silent)*time.Millisecond <= HeartbeatLate)
}

// HearsQuorum reports whether the answering node hears a majority of the metadata's voters.
func (s *Status) HearsQuorum() bool {
	voters := 0
	heard := 0
	for i := range s.Members {
		if m := &s.Members[i]; m.Voter {
			voters++
			if s.Hears(m) {
				heard++
			}
		}
	}
	return heard > voters/2
}

// String returns the reason as a sentence that names its table.
func (r *Reason) String() string {
	if r.Table != "" {
		return "table " + r.Table + ": " + r.Detail
	}
	return r.Detail
}

// FreeSpace returns the free fraction of a node's file system, and whether it is low. known is
// false if the node has not reported its space.
func (v *MemberView) FreeSpace() (free float64, low, known bool) {
	if v.Local == nil || v.Local.Space == nil || v.Local.Space.Total == 0 {
		return 0, false, false
	}
	s := v.Local.Space
	free = float64(s.Available) / float64(s.Total)
	return free, free < lowSpace && s.Available < lowBytes, true
}
