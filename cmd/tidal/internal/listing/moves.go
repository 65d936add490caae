package listing

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// WriteTransfers prints an empty line, the moves, and the number of omitted moves.
func WriteTransfers(a console.App, heading string, moves []api.Transfer, total int) error {
	if len(moves) == 0 {
		return nil
	}
	rows := make([][]string, 0, len(moves)+1)
	for _, m := range moves {
		reason := m.Reason.Text()
		if m.Waiting != "" {
			reason += "; " + strings.TrimPrefix(m.Waiting, "table "+m.Table+" ")
		}
		rows = append(rows, []string{
			m.Table, phrase.OrDash(strings.Join(m.From, ",")), phrase.OrDash(strings.Join(m.To, ",")), cmp.Or(copyText(&m), bytesize.Text(m.Bytes)), reason,
		})
	}
	if total > len(moves) {
		rows = append(rows, []string{fmt.Sprintf("and %d more", total-len(moves))})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{heading, "FROM", "TO", "SIZE", "REASON"}, rows)
}

// MoveDetails describes the largest copy under way and the first blocked change.
func MoveDetails(b *api.Balance) []string {
	var out []string
	for _, m := range b.Moves {
		if m.Progress != nil {
			out = append(out, fmt.Sprintf("table %s %s: %s", m.Table, m.Route(), copyText(&m)))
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

// copyText returns the progress of a move's snapshot, or "" if none is sent.
func copyText(m *api.Transfer) string {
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
