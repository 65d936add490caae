package rolling

import (
	"errors"
	"fmt"
	"io"
	"strconv"

	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/roll"
	"tidal/roll/systems"
)

// printReport prints the canary's results, since the nodes count no requests.
func (g genericCluster) printReport(r *roll.Report) error {
	if r.Canary == nil {
		_, err := fmt.Fprintln(g.app.Stdout, escape.Lines(r.Unknown))
		g.app.Notef("roll %d is %s; refusals were not counted: there was no canary", r.Roll, r.Status)
		return err
	}
	if r.Canary.Unknown != "" {
		g.app.Notef("not counted: %s", r.Canary.Unknown)
	}

	type namedPhase struct {
		name  string
		phase roll.CanaryPhase
	}
	phases := []namedPhase{{"before", r.Canary.Before}, {"during", r.Canary.During}, {"after", r.Canary.After}}
	if r.Route != nil {
		phases = append(phases, namedPhase{"route", r.Route.SinceFirstStep()})
	}

	var rows, failures [][]string
	for _, x := range phases {
		rows = append(rows, []string{
			x.name, strconv.FormatUint(x.phase.Attempts, 10), strconv.FormatUint(x.phase.Failed, 10),
			fmt.Sprintf("%d ms", x.phase.GapMS), fmt.Sprintf("%d ms", x.phase.SlowestMS),
		})
		for _, f := range x.phase.Failures {
			failures = append(failures, []string{x.name, strconv.FormatUint(f.Count, 10), f.How})
		}
	}
	err := g.app.WriteTable([]string{"CANARY", "ATTEMPTS", "FAILED", "LONGEST GAP", "SLOWEST"}, rows)
	if err == nil && len(failures) > 0 {
		_, err = io.WriteString(g.app.Stdout, "\n")
		err = errors.Join(err, g.app.WriteTable([]string{"CANARY", "TIMES", "FAILURE"}, failures))
	}

	g.app.Notef("only the canary's requests are counted: the nodes of another system count nothing")
	g.app.Notef("the total leaves out the row \"before\", which covers the seconds before each run of the roll took its first step")
	g.printRoute(r.Route)
	if lost := r.Canary.LostWrites; lost > 0 {
		g.app.Notef("the cluster has lost %s of the canary", plural.Count(int(lost), "acknowledged write"))
	}
	g.app.Notef("%s", lastLineOfReport(r))
	return err
}

// lastLineOfReport also has the result on the applications' route. The canary bypasses a hold of the poolers, so its
// failures alone would suggest that queries have failed.
func lastLineOfReport(r *roll.Report) string {
	attempts := r.Canary.During.Attempts + r.Canary.After.Attempts
	line := fmt.Sprintf("roll %d is %s: %d of %d attempts of the canary failed", r.Roll, r.Status, r.Refused, attempts)
	if r.Route == nil || r.Route.SinceFirstStep().Attempts == 0 {
		return line
	}

	route := r.Route.SinceFirstStep()
	return fmt.Sprintf("%s; through %s, %d of %d attempts failed", line, r.Route.Address, route.Failed, route.Attempts)
}

// printRoute says what the applications have felt, or that this is unknown.
func (g genericCluster) printRoute(route *roll.CanaryReport) {
	if route != nil && route.SinceFirstStep().Attempts == 0 {
		g.app.Notef("on the applications' route through %s, nothing was measured during the roll; before it, %d of %d attempts failed",
			route.Address, route.Before.Failed, route.Before.Attempts)
		return
	}
	if route != nil {
		total := route.SinceFirstStep()
		g.app.Notef("on the applications' route through %s, %d of %d attempts failed, and the longest time without a success was %.1f s",
			route.Address, total.Failed, total.Attempts, float64(total.GapMS)/1000)
		return
	}

	// A canary of the operator's own may take any route, and the clients of Valkey Cluster connect to each node.
	hasBuiltInCanary := g.target.Canary == nil || g.target.Canary.Command == nil
	if hasBuiltInCanary && g.Config.ProfileName() != systems.Valkey {
		g.app.Notef("poolers and load balancers were not measured, because the canary goes straight to the nodes; the value client_address changes that")
	}
}
