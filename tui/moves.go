package tui

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/node/kit/sleep"
	"tidal/roll/monitor"
)

const (
	movesEvery = time.Second // polling interval for the balance while replicas move
	movesShown = 10
)

// pollMoves keeps the picture's balance current until ctx ends.
func (f *feed) pollMoves(ctx context.Context) {
	for ctx.Err() == nil {
		b := monitor.BalanceOf(ctx, f.src, f.snapshot(time.Now()).Status)
		f.mu.Lock()
		f.mu.picture.Balance = b
		f.mu.Unlock()
		sleep.For(ctx, max(movesEvery, f.interval))
	}
}

// moves returns findings for the nodes that are gaining or losing replicas, and for the largest moves.
func (p *Picture) moves() []api.Finding {
	b := p.Balance
	if b == nil || p.stale() {
		return nil
	}

	var out []api.Finding
	add := func(node, format string, args ...any) {
		out = append(out, api.Finding{Planned: true, Node: node, Text: escape.Controls(fmt.Sprintf(format, args...))})
	}

	for _, n := range b.Nodes {
		if n.Leaving && n.Replicas > 0 {
			add(n.Node, "node %s has %s left, %s", n.Node, plural.Count(n.Replicas, "replica"), bytesize.Compact(float64(n.Bytes)))
		}
	}

	for _, m := range b.Moves[:min(len(b.Moves), movesShown)] {
		size := bytesize.Compact(float64(m.Bytes))
		if m.Progress != nil {
			size = fmt.Sprintf("%.0f%% of %s at %s/s", 100**m.Progress, size, bytesize.Compact(float64(m.Rate)))
		}
		add("", "table %s moves %s, %s: %s", m.Table, m.Route(), size, m.Reason.Text())
		if m.Waiting != "" && !slices.Contains(b.Blocked, m.Waiting) {
			add("", "%s", m.Waiting)
		}
	}

	for _, n := range b.Nodes {
		if b.Enabled && b.Moving > 0 && n.PlannedReplicas > n.Replicas {
			add(n.Node, "node %s fills: %d of %s, %s of %s", n.Node, n.Replicas, plural.Count(n.PlannedReplicas, "replica"),
				bytesize.Compact(float64(n.Bytes)), bytesize.Compact(float64(n.PlannedBytes)))
		}
	}
	return out
}
