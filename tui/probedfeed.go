package tui

import (
	"context"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/node/kit/sleep"
	"tidal/roll/probed"
)

// Prober provides the data of a cluster of another system, such as etcd, in place of a Source. The
// screen then shows its nodes, events, rolls and problems. It is for the tidal command only.
type Prober interface {
	// Run probes the nodes until ctx ends.
	Run(ctx context.Context)
	// Snapshot returns the latest answers and the findings, the worst first. It must not block.
	Snapshot() (probed.Cluster, []api.Finding)
}

// eventProbe is the kind of event for a change that the probes have detected. The event's Why field
// holds the whole text to show.
const eventProbe api.EventKind = "probe"

// runProbes keeps the picture current from a Prober until ctx ends.
func (f *feed) runProbes(ctx context.Context, prober Prober) {
	f.tasks.Go(func() { prober.Run(ctx) })
	f.tasks.Go(func() {
		for ctx.Err() == nil {
			cluster, findings := prober.Snapshot()
			f.mu.Lock()
			f.mu.picture.setProbed(&cluster, findings, time.Now())
			f.mu.Unlock()
			sleep.For(ctx, frameEvery)
		}
	})
}

// setProbed stores a Prober's snapshot, and adds an event for each node that has changed since the
// previous snapshot.
func (p *Picture) setProbed(cluster *probed.Cluster, findings []api.Finding, now time.Time) {
	for i := 0; p.probed != nil && i < len(cluster.Nodes); i++ {
		node := &cluster.Nodes[i]
		if change := describeChange(&p.probed.Nodes[i], node); change != "" {
			p.Events = append(p.Events[max(0, len(p.Events)-eventsHeld):], api.Event{
				ID:     strconv.FormatInt(now.UnixNano(), 10) + node.Node,
				Time:   now,
				Kind:   eventProbe,
				Member: node.Node,
				Why:    "node " + node.Node + " " + change,
			})
		}
	}
	for i := range findings {
		findings[i].Text = escape.Controls(findings[i].Text)
	}
	p.probed = cluster
	p.probedFindings = findings
	p.Status = &api.Status{Cluster: cluster.Name}
	p.At = now
}

// describeChange describes how a node has changed, in words that follow its name, such as "serves
// again". It returns "" if there is nothing to report.
func describeChange(before, now *probed.Node) string {
	asRole := ""
	if now.Role != "" {
		asRole = " as " + now.RoleText()
	}
	switch {
	case before.State == probed.Asking:
		return ""
	case now.State != before.State && now.State == probed.Serving:
		return "serves again" + asRole
	case now.State != before.State && now.State == probed.Restarting:
		return "is out of service for the roll"
	case now.State != before.State:
		return "is " + string(now.State) + ": " + now.Why
	case now.State != probed.Serving:
		return ""
	case now.Incarnation != before.Incarnation:
		return "has restarted, and serves" + asRole
	case now.RoleText() != before.RoleText() && now.Role != "":
		return "now serves" + asRole
	}
	return ""
}
