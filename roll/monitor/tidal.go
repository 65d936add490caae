package monitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/poll"
	"tidal/node/kit/progress"
	"tidal/node/rules/finding"
)

// Observe looks at a tidal cluster once, with the tables that q selects and the moves of their replicas.
func Observe(ctx context.Context, src client.Source, q api.TableQuery) (*api.Overview, error) {
	overview, err := client.Look(ctx, src, q)
	if err != nil {
		return nil, err
	}

	overview.Balance = BalanceOf(ctx, src, &overview.Status)
	return overview, nil
}

// balancer is a source that reports moves of replicas, as *client.Client does.
type balancer interface {
	Balance(ctx context.Context) (api.Balance, error)
}

// BalanceOf fetches the balancer's report if the status shows moving replicas or leaving nodes. It returns nil
// otherwise, and also without a prompt answer, which needs a metadata leader.
func BalanceOf(ctx context.Context, src client.Source, s *api.Status) *api.Balance {
	from, ok := src.(balancer)
	if !ok || s == nil || !s.Rescaling() {
		return nil
	}

	ctx, cancel := progress.WithTimeout(ctx, 2*poll.AnswerTime)
	defer cancel()
	b, err := from.Balance(ctx)
	if err != nil {
		return nil
	}
	return &b
}

// StatusOf judges an observation for `tidal status`.
func StatusOf(o *api.Overview) *Status {
	r := &Status{Status: o.Status, Nodes: Nodes(o), Problems: []string{}, Balance: o.Balance}
	r.Findings = append([]api.Finding{}, o.Findings()...)
	for _, f := range r.Findings {
		if finding.IsProblem(f.Kind, f.Planned) {
			r.Problems = append(r.Problems, f.Text)
		}
	}
	r.Degraded = api.Degraded(r.Findings)
	return r
}

// Status is the output of `tidal status -o json`.
type Status struct {
	api.Status

	Nodes    []Node        `json:"nodes"`
	Problems []string      `json:"problems"` // the texts of Findings, without most of the advice
	Findings []api.Finding `json:"findings"`
	Degraded bool          `json:"degraded"`
	// Balance is present while replicas move or nodes leave.
	Balance *api.Balance `json:"balance,omitempty"`
}

// Verdict tells an outage apart from a fault that the cluster survives, such as one node of three
// that is down.
func (r *Status) Verdict() string {
	withoutQuorum := 0
	for _, t := range r.Tables {
		if t.State == api.TableNoQuorum {
			withoutQuorum++
		}
	}
	noTableHasQuorum := withoutQuorum > 0 && withoutQuorum == len(r.Tables)
	anyNodeServes := slices.ContainsFunc(r.Nodes, func(n Node) bool { return n.State == api.MemberServing })
	nothingServes := r.MetaLeader == "" && !anyNodeServes
	switch {
	case noTableHasQuorum || nothingServes:
		return "unavailable"
	case withoutQuorum > 0:
		return "partly unavailable"
	}
	return "degraded"
}

// Headline returns the first line of `tidal status` and `tidal top --once`. It escapes no names.
func Headline(s *api.Status, serving, all int) string {
	if s.ClusterID.IsZero() && all == 0 {
		return fmt.Sprintf("node %s runs, and waits to form or join cluster %s", s.Node, s.Cluster)
	}

	leader := api.Event{Kind: api.EventMetaLeader, To: s.MetaLeader, Term: s.MetaTerm}
	return fmt.Sprintf("cluster %s (%s) as node %s sees it: %d of %d nodes serve; %s", s.Cluster, s.ClusterID, s.Node, serving, all, leader)
}

// Node is a node in the output of `tidal status` and `tidal node list`.
type Node struct {
	api.Node

	State api.MemberState `json:"state"`
	Why   string          `json:"why,omitempty"`
}

// Nodes returns the members of an overview.
func Nodes(o *api.Overview) []Node {
	out := make([]Node, 0, len(o.Members))
	for i := range o.Members {
		v := &o.Members[i]
		n := Node{Node: api.Node{Member: v.Member, Leads: o.Status.MetaLeader == v.Node}, State: v.State, Why: v.Why}
		if w := o.Status.Window; w != nil {
			n.Owned = w.Nodes[v.Node].Owned
		}
		if l := v.Local; l != nil {
			n.Phase = l.Phase
			n.Claim = l.Claim
			n.Certificates = l.Certificates
			n.Owned = l.Owned
		} else if v.Live {
			n.Node.Silent = v.Error //nolint:staticcheck // the member has a field of that name too
		}
		out = append(out, n)
	}
	return out
}

// LenientFindings judges an observation for `tidal check` and `tidal top --once`, as the screen of top would. It differs
// from StatusOf in that it excuses new members, and counts the age of the status from the end of the observation.
func LenientFindings(observed *api.Overview) []api.Finding {
	o := &api.Overview{Status: observed.Status, At: observed.At, Roll: observed.Roll, Balance: observed.Balance}
	for i, answered := range observed.Members {
		wasAsked := answered.Local != nil || answered.Error != ""
		o.Members = append(o.Members, MemberView(o, &o.Status.Members[i], answered.Local, answered.Error, wasAsked))
	}
	return ExcuseNewMembers(o, append([]api.Finding{}, o.Findings()...))
}

// MemberView is api.Overview.View, except that a learner without a lease is not called down before it was asked.
func MemberView(o *api.Overview, m *api.Member, answer *api.LocalStatus, failure string, wasAsked bool) api.MemberView {
	v := o.View(m, answer, failure)
	if !m.Live && !m.Voter && !wasAsked {
		v.State = api.MemberJoining
		v.Why = "it has no lease, and has not been asked yet"
	}
	return v
}

// ExcuseNewMembers marks the mild findings about members that have just joined as planned, and escapes all texts for a
// terminal. It changes found, and returns it.
func ExcuseNewMembers(o *api.Overview, found []api.Finding) []api.Finding {
	for i := range found {
		f := &found[i]
		f.Text = escape.Controls(f.Text)
		if slices.ContainsFunc(o.Members, func(m api.MemberView) bool { return m.Node == f.Node && JustJoined(&m, o.At) }) {
			f.Planned = !f.Severe
		}
	}
	return found
}

// JustJoined reports whether m is a new member that has not become ready yet. The cluster does not
// depend on such a node yet.
func JustJoined(m *api.MemberView, now time.Time) bool {
	if m.Local == nil {
		return m.State == api.MemberJoining
	}
	starting := m.State == api.MemberJoining || m.State == api.MemberNotReady
	startedRecently := now.Sub(m.Local.Started) < 30*time.Second
	hasDuties := m.Voter || m.Local.Held != 0
	hasFault := m.Local.Apart() || m.DiskFull
	return starting && startedRecently && !hasDuties && !hasFault
}

// Degrading returns the texts of the findings that make the cluster degraded.
func Degrading(findings []api.Finding) []string {
	var texts []string
	for _, f := range findings {
		if !f.Planned {
			texts = append(texts, f.Text)
		}
	}
	return texts
}
