package api

import (
	"fmt"
	"slices"
	"strings"
	"time"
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
	if local != nil && m.Lease != nil && local.Incarnation != m.Lease.Incarnation {
		local = nil // of another run
	}
	v := MemberView{Member: *m, Local: local, Error: failure}
	v.State, v.Why = o.memberState(&v)
	return v
}

// memberState returns a member's state and the reason for it.
func (o *Overview) memberState(v *MemberView) (MemberState, string) {
	silent := time.Duration(0)
	if v.Silent != nil {
		silent = time.Duration(*v.Silent) * time.Millisecond
	}
	last := "node " + o.Status.Node + " has not heard it for " + roughly(silent+o.Age)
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
	for _, code := range []string{"refused", "stalled", "isolated", "disk-full"} {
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
func (s *LocalStatus) Apart() bool { return s.hasReason("refused", "isolated") }

func (s *LocalStatus) hasReason(codes ...string) bool {
	return slices.ContainsFunc(s.Reasons, func(r Reason) bool { return slices.Contains(codes, r.Code) })
}

// CertificateMargin returns how long before its expiry the node's certificate is a finding: a sixth of
// its lifetime, and at most CertificateSoon.
func (s *LocalStatus) CertificateMargin() time.Duration {
	life := time.Duration(s.CertificateLifetime) * time.Second
	if c := s.Certificates; life == 0 && c != nil { // release 0.2.0 reports only the dates
		life = c.NotAfter.Sub(c.NotBefore)
	}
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
	voters, heard := 0, 0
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

// Finding is a current or impending fault of a cluster.
type Finding struct {
	Severe  bool       `json:"severe,omitempty"`  // requests fail or may be lost; else it is a warning
	Planned bool       `json:"planned,omitempty"` // ordered by an operator, so the cluster does not count as degraded
	Text    string     `json:"text"`
	Node    string     `json:"node,omitempty"`   // node that it concerns, if any
	Tables  TableState `json:"tables,omitempty"` // state of the tables that it concerns, if any
	Kind    string     `json:"kind,omitempty"`   // may be empty; in Window.Findings: link, lag, zone, two-zones, finalize or rotation
}

// Findings lists the faults of the cluster, the severe ones first.
func (o *Overview) Findings() []Finding {
	var out []Finding
	s := &o.Status
	switch {
	case s.ClusterID.IsZero():
		out = append(out, Finding{Severe: true, Node: s.Node, Text: "node " + s.Node + " is in no cluster yet: " + s.Waiting})
	case s.Waiting != "":
		out = append(out, Finding{Severe: true, Node: s.Node, Text: "node " + s.Node + " waits: " + s.Waiting})
	}
	if s.MetaLeader == "" {
		out = append(out, Finding{Kind: "no-leader", Severe: true, Text: "the metadata has no leader: no lease is granted, no table is made"})
	}
	for i := range o.Members { // first, because a missing node causes the other findings
		out = append(out, o.Members[i].findings(o.At)...)
	}
	for _, r := range s.Refusals {
		out = append(out, Finding{Node: r.Node, Text: fmt.Sprintf("node %s is refused by %s: %s", r.Node, r.By, r.Reason)})
	}
	out = slices.Concat(out, s.toleranceFindings(), s.tableFindings(), s.limitFindings())
	if s.Window != nil {
		out = append(out, s.Window.Findings...)
	}
	slices.SortStableFunc(out, func(a, b Finding) int {
		switch {
		case a.Severe == b.Severe:
			return 0
		case a.Severe:
			return -1
		}
		return 1
	})
	return out
}

func (v *MemberView) findings(now time.Time) []Finding {
	var out []Finding
	switch v.State {
	case MemberDown, MemberStale:
		out = append(out, Finding{Severe: v.State == MemberDown, Text: fmt.Sprintf("node %s is %s: %s", v.Node, v.State, v.Why)})
	case MemberJoining, MemberNotReady:
		out = append(out, Finding{Text: "node " + v.Node + " is not ready: " + v.Why})
	case MemberDraining:
		out = append(out, Finding{Kind: "drain", Planned: true, Text: "node " + v.Node + " drains: " + v.Why})
	case MemberServing:
	}
	if v.Local != nil && v.Local.Certificate != nil {
		switch left := v.Local.Certificate.Sub(now); {
		case left <= 0:
			out = append(out, Finding{Severe: true, Text: "the certificate of node " + v.Node + " has expired"})
		case left < v.Local.CertificateMargin():
			out = append(out, Finding{Text: "the certificate of node " + v.Node + " expires in " + roughly(left)})
		}
	}
	if free, low, _ := v.FreeSpace(); low {
		out = append(out, Finding{Severe: free < lowSpace/2, Text: fmt.Sprintf("the disk of node %s has %.0f %% free", v.Node, 100*free)})
	}
	if v.Local != nil && v.Local.Space != nil && len(v.Local.WaitingSnapshots) > 0 {
		out = append(out, Finding{Text: "node " + v.Node + " " + v.Local.Space.shortage(v.Local.WaitingSnapshots)})
	}
	for i := range out {
		out[i].Node = v.Node
	}
	return out
}

// shortage describes the snapshots that wait for space.
func (s *Space) shortage(waiting []WaitingSnapshot) string {
	var names []string
	for _, w := range waiting[:min(len(waiting), NamedTables)] {
		names = append(names, w.Table)
	}
	return fmt.Sprintf("has no disk space to copy %s: a snapshot needs %d MiB, and %d MiB are free above the reserve",
		nameTables(len(waiting), names), waiting[0].Bytes>>20, (s.Available-min(s.Available, s.Reserve))>>20)
}

// roughly writes a duration in its largest unit.
func roughly(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// toleranceFindings reports tables that refuse writes for lack of space, or would after one more failure.
func (s *Status) toleranceFindings() []Finding {
	if s.Window == nil || s.Window.Tolerance == nil {
		return nil
	}
	var out []Finding
	if n := s.Window.Tolerance.DiskFull; n > 0 {
		out = append(out, Finding{Severe: true, Text: "full disks have stopped writes to " + nameTables(n, nil)})
	}
	if n := s.Window.Tolerance.AtRisk; n > 0 {
		out = append(out, Finding{Kind: "at-risk", Text: "one more node failure stops writes to " + nameTables(n, nil)})
	}
	return out
}

// limitFindings reports the tables at their size limits. An operator has set those limits, so the cluster is not degraded.
func (s *Status) limitFindings() []Finding {
	if s.Window == nil || s.Window.Full == 0 {
		return nil
	}
	return []Finding{{Kind: "limit", Planned: true, Text: "the size limit has stopped puts to " + nameTables(s.Window.Full, s.Window.FullTables)}}
}

// brokenNames returns the names of some tables in a state.
func (s *Status) brokenNames(state TableState) []string {
	if s.Window.Broken != nil {
		return s.Window.Broken[state]
	}
	var names []string // release 0.1.0 names only the tables of the window
	for i := range s.Tables {
		if s.Tables[i].State == state && len(names) < NamedTables {
			names = append(names, s.Tables[i].Name)
		}
	}
	return names
}

// tableFindings returns a finding for each broken table state, with example tables.
func (s *Status) tableFindings() []Finding {
	if s.Window == nil {
		return nil
	}
	var out []Finding
	for _, x := range []struct {
		state  TableState
		severe bool
		one    string
		many   string
	}{
		{TableNoQuorum, true, "has no quorum of live replicas", "have no quorum of live replicas"},
		{TableNoOwner, true, "has no owner", "have no owner"},
		{TableUnsure, true, "has a silent owner", "have silent owners"},
		{TableDegraded, false, "has a replica that is not live", "have replicas that are not live"},
		{TableClosed, false, "is closed to clients until its import or restore has finished", "are closed to clients until their import or restore has finished"},
	} {
		n := s.Window.States[x.state]
		if n == 0 {
			continue
		}
		names := s.brokenNames(x.state)
		text := nameTables(n, names) + " " + x.many
		if n == 1 {
			text = nameTables(n, names) + " " + x.one
		}
		out = append(out, Finding{Severe: x.severe, Text: text, Tables: x.state})
	}
	return out
}

// nameTables names the tables whose names are known, and counts the others.
func nameTables(n int, names []string) string {
	text, more := strings.Join(names, ", "), n-len(names)
	switch {
	case n == 1 && more == 0:
		return "table " + text
	case n == 1:
		return "1 table"
	case len(names) == 0:
		return fmt.Sprintf("%d tables", n)
	case more > 0:
		return fmt.Sprintf("tables %s and %d more", text, more)
	}
	return "tables " + text
}

// Degraded reports whether there is a finding that no operator has ordered.
func Degraded(all []Finding) bool {
	return slices.ContainsFunc(all, func(p Finding) bool { return !p.Planned })
}
