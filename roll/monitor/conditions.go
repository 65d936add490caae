package monitor

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/plural"
	"tidal/roll/contexts"
	"tidal/roll/recipe/probed"
)

// Condition is one result of `tidal check`.
type Condition struct {
	Name  string `json:"name"`
	Holds bool   `json:"holds"`
	Found string `json:"found"`
}

// Facts is what the conditions of `tidal check` need to know, whether the cluster is tidal or another system.
type Facts struct {
	Findings []api.Finding

	nodes  []nodeFacts
	window *api.Window     // It is set for tidal.
	probes *probed.Cluster // It is set for another system.
}

type nodeFacts struct {
	id                 string
	ready              bool
	readinessUnknown   bool // The node has not answered, and nothing shows that it is down.
	certificateUnknown bool
	certificateEnd     *time.Time // It is nil if the node has no certificate.
}

// Gather observes a cluster of any system once.
func Gather(ctx context.Context, selector contexts.Selector, t contexts.Target) (*Facts, error) {
	if t.IsGeneric() {
		return gatherByProbes(ctx, selector, t)
	}

	cl, err := t.Connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	o, err := Observe(ctx, cl, api.TableQuery{Limit: api.MaxWindow})
	if err != nil {
		return nil, fmt.Errorf("ask for the status: %w", err)
	}

	out := &Facts{Findings: LenientFindings(o), window: o.Status.Window}
	for _, m := range o.Members {
		node := nodeFacts{id: m.Node, certificateUnknown: m.Local == nil}
		node.readinessUnknown = m.Local == nil && m.State != api.MemberDown
		if m.Local != nil {
			node.ready = m.State == api.MemberServing
			node.certificateEnd = m.Local.Certificate
		}
		out.nodes = append(out.nodes, node)
	}
	return out, nil
}

func gatherByProbes(ctx context.Context, selector contexts.Selector, t contexts.Target) (*Facts, error) {
	r, err := Look(ctx, selector, t, nil)
	if err != nil {
		return nil, err
	}
	out := &Facts{Findings: r.Findings, probes: &r.Cluster}
	for _, n := range r.Nodes {
		out.nodes = append(out.nodes, nodeFacts{
			id:               n.Node,
			ready:            n.State == probed.Serving,
			readinessUnknown: n.State == probed.Unknown,
			// A recipe that names no address does not prove that the node has no certificate.
			certificateUnknown: n.Expires == nil || n.IsUnknown(probed.Certificate),
			certificateEnd:     n.Expires,
		})
	}
	return out, r.Unreachable()
}

// NotDegraded is the condition that `tidal status` would find nothing wrong.
func (r *Facts) NotDegraded() Condition {
	if api.Degraded(r.Findings) {
		return Condition{Name: "degraded", Found: strings.Join(Degrading(r.Findings), "; ")}
	}
	return Condition{Name: "degraded", Holds: true, Found: "nothing"}
}

// MaxLag is the condition that no replica lacks more than so many entries, or units of a recipe's probe lag.
func (r *Facts) MaxLag(most int64) Condition {
	if r.probes != nil {
		return maxProbedLag(r.probes, most)
	}

	x := Condition{Name: fmt.Sprintf("max-lag %d", most)}
	w := r.window
	switch {
	case w == nil || (w.MaxLag == nil && w.Total > 0):
		x.Found = "no replica reports its lag"
	case w.Unknown > 0:
		x.Found = "the lag of " + plural.Count(w.Unknown, "replica") + " is unknown"
	case w.Total == 0:
		x.Holds = true
		x.Found = "there is no table"
	default:
		x.Holds = *w.MaxLag <= most
		x.Found = "the replica furthest behind lacks " + plural.Count(*w.MaxLag, "entry")
	}
	return x
}

func maxProbedLag(cluster *probed.Cluster, most int64) Condition {
	x := Condition{Name: fmt.Sprintf("max-lag %d", most)}
	var worst probed.Node
	var unknown []string
	for _, n := range cluster.Nodes {
		if n.Lag == nil {
			unknown = append(unknown, n.Node)
		} else if worst.Lag == nil || *n.Lag > *worst.Lag {
			worst = n
		}
	}
	switch {
	case cluster.LagUnit == "":
		x.Found = "the recipe has no probe lag"
	case len(unknown) > 0:
		x.Found = "the lag of " + strings.Join(unknown, ", ") + " is unknown"
	default:
		x.Holds = *worst.Lag <= float64(most)
		x.Found = fmt.Sprintf("the largest lag is %s, on node %s", worst.LagText(cluster.LagUnit), worst.Node)
	}
	return x
}

// MinReady is the condition that so many nodes are ready.
func (r *Facts) MinReady(least int) Condition {
	ready := 0
	var others, unknown []string
	for _, n := range r.nodes {
		switch {
		case n.ready:
			ready++
		case n.readinessUnknown:
			unknown = append(unknown, n.id)
		default:
			others = append(others, n.id)
		}
	}

	x := Condition{
		Name: fmt.Sprintf("min-ready %d", least), Holds: ready >= least,
		Found: fmt.Sprintf("%d of %d nodes are ready", ready, len(r.nodes)),
	}
	if len(others) > 0 {
		x.Found += ", and not " + strings.Join(others, ", ")
	}
	if len(unknown) > 0 {
		x.Found += "; the state of " + strings.Join(unknown, ", ") + " is unknown"
	}
	return x
}

// CertsLast is the condition that every node's certificate stays valid for so many days.
func (r *Facts) CertsLast(name string, days float64) Condition {
	x := Condition{Name: name, Holds: true}
	left := math.Inf(1)
	who := ""
	var silent []string
	for _, n := range r.nodes {
		switch {
		case n.certificateUnknown:
			silent = append(silent, n.id)
		case n.certificateEnd != nil:
			if d := time.Until(*n.certificateEnd).Hours() / 24; d < left {
				left = d
				who = n.id
			}
		}
	}

	if len(silent) > 0 && len(silent) == len(r.nodes) {
		return Condition{Name: name, Found: "no certificate is known; no answer from " + strings.Join(silent, ", ")}
	}
	x.Found = "no node has a certificate"
	if who != "" {
		x.Found = fmt.Sprintf("the first to expire is node %s's, in %.1f days", who, left)
		x.Holds = left > days
	}
	if len(silent) > 0 {
		x.Holds = false
		x.Found += "; no answer from " + strings.Join(silent, ", ")
	}
	return x
}
