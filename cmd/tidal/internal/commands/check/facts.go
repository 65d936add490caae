package check

import (
	"context"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/plural"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/probed"
	"tidal/tui"
)

// facts is the input of the conditions, whether the cluster is tidal or another system.
type facts struct {
	nodes    []nodeFacts
	findings []api.Finding
	maxLag   func(most int64) condition
}

type nodeFacts struct {
	id                 string
	ready              bool
	certificateUnknown bool
	certificateEnd     *time.Time // It is nil if the node has no certificate.
}

func (a *app) gather(ctx context.Context, t contexts.Target) (*facts, error) {
	if t.IsGeneric() {
		return a.gatherByProbes(ctx, t)
	}
	cl, err := t.Connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	r, err := tui.Once(ctx, cl, tui.Options{Cluster: t.ShortName()})
	if err != nil {
		return nil, fmt.Errorf("ask for the status: %w", err)
	}
	out := &facts{findings: r.Findings, maxLag: func(most int64) condition { return maxLag(r, most) }}
	for _, n := range r.Nodes {
		node := nodeFacts{id: n.Node, certificateUnknown: n.Local == nil}
		if n.Local != nil {
			node.ready = n.State == string(api.MemberServing)
			node.certificateEnd = n.Local.Certificate
		}
		out.nodes = append(out.nodes, node)
	}
	return out, nil
}

func maxLag(r *tui.Report, most int64) condition {
	x := condition{Name: fmt.Sprintf("max-lag %d", most)}
	w := r.Status.Window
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

func (a *app) gatherByProbes(ctx context.Context, t contexts.Target) (*facts, error) {
	r, err := monitor.Look(ctx, a.Selector(), t, nil)
	if err != nil {
		return nil, err
	}
	out := &facts{findings: r.Findings, maxLag: func(most int64) condition { return maxProbedLag(&r.Cluster, most) }}
	for _, n := range r.Nodes {
		out.nodes = append(out.nodes, nodeFacts{
			id:    n.Node,
			ready: n.State == probed.Serving,
			// A recipe that names no address does not prove that the node has no certificate.
			certificateUnknown: n.Expires == nil || n.IsUnknown(probed.Certificate),
			certificateEnd:     n.Expires,
		})
	}
	return out, r.Unreachable()
}

func maxProbedLag(cluster *probed.Cluster, most int64) condition {
	x := condition{Name: fmt.Sprintf("max-lag %d", most)}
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
