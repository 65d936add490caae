package await

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/plural"
)

// BalanceLeft updates b, and returns the work that the balancer has left, or "".
func BalanceLeft(ctx context.Context, cl *client.Client, b *api.Balance) (left string, err error) {
	if *b, err = cl.Balance(ctx); err != nil {
		return "", err
	}
	var parts []string
	if b.Moving > 0 || (b.Enabled && b.Planned > 0) {
		parts = append(parts, fmt.Sprintf("tables moving: %d, planned: %d", b.Moving, b.Planned))
	}
	for _, n := range b.Nodes {
		if n.Leaving {
			parts = append(parts, Leaver(&n))
		} else if n.Voter != n.PlannedVoter {
			parts = append(parts, "node "+n.Node+" becomes a metadata "+MetaRole(n.PlannedVoter))
		}
	}
	// The plan leaves out nodes that are down or draining, so it proves nothing during a pause.
	if (b.Enabled || len(parts) > 0) && b.Moving == 0 && b.Paused != "" {
		parts = []string{"paused: " + b.Paused}
	}
	return strings.Join(append(parts, MoveDetails(b)...), "; "), nil
}

// MoveDetails describes the largest copy under way and the first blocked change.
func MoveDetails(b *api.Balance) []string {
	var out []string
	for _, m := range b.Moves {
		if m.Progress != nil {
			out = append(out, fmt.Sprintf("table %s %s: %s", m.Table, m.Route(), CopyText(&m)))
			break
		}
	}
	if why := mainObstacle(b); why != "" {
		out = append(out, why)
	}
	return out
}

// mainObstacle returns the first cause that holds a listed move up, or else that of any other change.
func mainObstacle(b *api.Balance) string {
	waiting := ""
	for _, m := range b.Moves {
		if slices.Contains(b.Blocked, m.Waiting) {
			return "blocked: " + m.Waiting
		}
		waiting = cmp.Or(waiting, m.Waiting)
	}
	if len(b.Blocked) > 0 {
		return "blocked: " + b.Blocked[0]
	}
	return waiting
}

// CopyText returns the progress of a move's snapshot, or "" if none is sent.
func CopyText(m *api.Transfer) string {
	if m.Progress == nil {
		return ""
	}
	return fmt.Sprintf("%.0f %% of %s at %s/s", 100**m.Progress, bytesize.Text(m.Bytes), bytesize.Text(m.Rate))
}

// Leaver says what a node that is being removed has left.
func Leaver(n *api.NodeLoad) string {
	switch {
	case n.Replicas > 0:
		return fmt.Sprintf("node %s has %s left (%s)", n.Node, plural.Count(n.Replicas, "replica"), bytesize.Text(n.Bytes))
	case n.Voter:
		return "node " + n.Node + " has its metadata vote left"
	case n.Retired:
		return "node " + n.Node + " is empty and retired"
	}
	return "node " + n.Node + " is empty"
}

// MetaRole names a node's role in the metadata.
func MetaRole(voter bool) string {
	if voter {
		return "voter"
	}
	return "learner"
}
