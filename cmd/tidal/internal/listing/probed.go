package listing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

// ShowProbed looks at a generic cluster once and prints the result, for `tidal status` and
// `tidal top --once`. It fails if the cluster is degraded or unreachable.
func ShowProbed(ctx context.Context, a console.App, t contexts.Target, format string, check monitor.StopCheck) error {
	r, err := monitor.Look(ctx, a.Selector(), t, check)
	if err != nil {
		return err
	}

	// The table of a cluster that the profile cannot judge would only repeat the reason for each node.
	unreachable := r.Unreachable()
	if _, isUnsupported := errors.AsType[*recipe.UnsupportedError](unreachable); isUnsupported && format != console.FormatJSON {
		return unreachable
	}

	if format == console.FormatJSON {
		err = a.WriteJSON(r)
	} else {
		err = writeProbed(a, r)
	}
	if err != nil {
		return err
	}
	if unreachable != nil {
		return unreachable
	}
	NoteFindings(a, r.Findings, r.Problems)
	if r.HasLostQuorum() {
		return Verdict(a, "unavailable", r.Problems)
	}
	if r.Degraded {
		return Verdict(a, "degraded", r.Problems)
	}
	return nil
}

func writeProbed(a console.App, r *monitor.Report) error {
	summary := fmt.Sprintf("cluster %s as this machine sees it: %d of %d nodes serve", r.Name, r.Serving(), len(r.Nodes))
	if r.CanLose != nil && r.Serving() < len(r.Nodes) {
		summary += fmt.Sprintf(", and it can lose %d more", *r.CanLose)
	}
	if r.Roll != nil {
		summary += fmt.Sprintf("\nroll %d of %s is %s", r.Roll.ID, r.Roll.By, r.Roll.Status)
	}
	parts := []string{summary}
	for _, record := range r.NodesInHand() {
		state := record.State
		if console.IsTerminal(a.Stdout) { // A pipe gets the name that scripts may wait for.
			state = roll.State(state).Label()
		}
		parts = append(parts, fmt.Sprintf("node %s: %s", record.Node, state))
	}
	if err := a.WriteTextf("%s\n\n", strings.Join(parts, "; ")); err != nil {
		return err
	}
	var rows [][]string
	for _, n := range r.Nodes {
		expires := ""
		if n.Expires != nil {
			expires = n.Expires.Local().Format(time.DateOnly)
		}
		rows = append(rows, []string{
			n.Node,
			string(n.State),
			n.Cell(probed.Leader, n.RoleText()),
			n.Cell(probed.Version, n.Version),
			n.Cell(probed.Lag, n.LagText(r.LagUnit)),
			n.Cell(probed.Certificate, expires),
			n.StopText(),
		})
	}
	return a.WriteTable([]string{"NODE", "STATE", "ROLE", "VERSION", "LAG", "CERT EXPIRES", "MAY STOP"}, rows)
}
