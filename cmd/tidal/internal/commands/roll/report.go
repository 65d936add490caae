package roll

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
	"tidal/roll/canary"
	"tidal/roll/profile/systems"
	"tidal/roll/reports"
)

func (w *printer) printReport(r *reports.Report) error {
	if w.printsJSON {
		return w.writeLine(r)
	}
	if r.FailedSuccessor != "" {
		w.Notef("the handover to node %s has failed", r.FailedSuccessor)
	}
	w.printOutcomes(r)
	w.printOutdated(r.Outdated)
	for _, note := range r.NotCompared {
		w.Notef("not compared %s", note)
	}
	if len(r.AcceptedLosses) > 0 {
		w.Notef("accepted as lost: %s", strings.Join(r.AcceptedLosses, "; "))
	}
	if len(r.NotRestarted) > 0 {
		w.Notef("not restarted, because the condition does not hold: %s", strings.Join(r.NotRestarted, ", "))
	}

	if w.target.IsGeneric() {
		return w.printCanary(r)
	}
	return w.printRequests(r)
}

// NotBegun implements operate.Display. With -o json, it first prints a report
// with the status "not-begun".
func (w *printer) NotBegun(err error) error {
	if !w.printsJSON {
		return err
	}
	r := reports.Report{Event: "report", Status: "not-begun", Nodes: []reports.NodeReport{}}
	if err != nil {
		r.Why = err.Error()
	}
	return errors.Join(w.writeLine(r), err)
}

func (w *printer) writeLine(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = w.Stdout.Write(append(b, '\n'))
	return err
}

// printOutcomes says what a roll with reboots has done to each node, and which packages it has upgraded.
func (w *printer) printOutcomes(report *reports.Report) {
	hasUpgradedTidal := false
	for i := range report.Outcomes {
		outcome := &report.Outcomes[i]
		w.Notef("node %s was %s%s", outcome.Node, actionOnNodeText(outcome), packagesText(outcome))

		if outcome.StillReplaced != "" {
			w.Notef("warning: node %s still runs the former %s; its restart may have left a process of its unit running", outcome.Node, outcome.StillReplaced)
		}
		if len(outcome.OtherServices) > 0 {
			w.Notef("warning: on the machine of node %s, these other services still run replaced files, until you restart them: %s",
				outcome.Node, strings.Join(outcome.OtherServices, ", "))
		}
		hasUpgradedTidal = hasUpgradedTidal || slices.ContainsFunc(outcome.Packages, func(name string) bool { return strings.HasPrefix(name, "tidal ") })
	}

	if hasUpgradedTidal {
		w.Notef("note: a node that tidal's package runs keeps its own copy of the binary, until `tidal roll --binary /usr/bin/tidal` upgrades it")
	}
}

// actionOnNodeText continues the sentence "node a was".
func actionOnNodeText(outcome *reports.Outcome) string {
	byRoll := string(outcome.Action)
	if outcome.Replaced != "" {
		byRoll += ", because " + outcome.Replaced + " was replaced"
	}

	rollHasStoppedIt := outcome.Action == reports.Rebooted || outcome.Replaced != ""
	switch {
	case outcome.RestartedBy == "":
		return byRoll
	case rollHasStoppedIt:
		return "restarted by " + outcome.RestartedBy + ", and then " + byRoll
	}
	return "restarted by " + outcome.RestartedBy
}

func packagesText(outcome *reports.Outcome) string {
	names := slices.Clone(outcome.Packages)
	if outcome.MorePackages > 0 {
		names = append(names, fmt.Sprintf("%d more", outcome.MorePackages))
	}

	switch {
	case outcome.PackagesUnknown != "":
		return "; its upgraded packages are unknown: " + outcome.PackagesUnknown
	case len(names) == 0:
		return ""
	}
	return "; upgraded on its machine: " + strings.Join(names, ", ")
}

// printOutdated names the nodes that a roll has left outdated, and says each procedure once.
func (w *printer) printOutdated(nodes []reports.OutdatedNode) {
	var procedures []string
	for _, n := range nodes {
		if n.Unknown != "" {
			w.Notef("warning: it is unknown whether node %s is outdated: %s", n.Node, n.Unknown)
			continue
		}
		w.Notef("warning: node %s is still outdated: %s", n.Node, n.Why)
		if n.Procedure != "" && !slices.Contains(procedures, n.Procedure) {
			procedures = append(procedures, n.Procedure)
		}
	}
	for _, procedure := range procedures {
		w.Notef("%s.", procedure)
	}
}

// printRequests prints what the nodes of tidal have counted.
func (w *printer) printRequests(r *reports.Report) error {
	rows := make([][]string, 0, len(r.Nodes)+1)
	line := func(name string, requests, refused uint64, longest float64, shut string, before, during float64) []string {
		return []string{name, strconv.FormatUint(requests, 10), strconv.FormatUint(refused, 10), ms(longest), shut, p99(before), p99(during)}
	}
	for _, n := range r.Nodes {
		shut := "-"
		if n.ShutMS > 0 {
			shut = fmt.Sprintf("%d ms", n.ShutMS)
		}
		rows = append(rows, line(n.Node, n.Requests, n.Refused, n.LongestMS, shut, n.P99Before, n.P99During))
	}
	rows = append(rows, line("all", r.Requests, r.Refused, r.LongestMS, "", r.P99Before, r.P99During))
	if err := w.WriteTable([]string{"NODE", "REQUESTS", "REFUSED", "LONGEST", "PORT SHUT", "P99 BEFORE", "P99 DURING"}, rows, "P99 BEFORE", "PORT SHUT"); err != nil {
		return err
	}

	for _, n := range r.Nodes {
		if n.Unknown != "" {
			w.Notef("node %s: not counted: %s", n.Node, n.Unknown)
		}
		if n.Warning != "" {
			w.Notef("warning: node %s: %s", n.Node, n.Warning)
		}
	}
	for _, caveat := range r.Caveats {
		w.Notef("note: %s", caveat)
	}
	w.Notef("roll %d is %s: %s", r.Roll, r.Status, reasonsOf(r)+droppedText(r))
	return nil
}

// droppedText keeps the last line of a report from claiming that no request has failed, if that is unknown.
func droppedText(r *reports.Report) string {
	if r.Dropped == 0 {
		return ""
	}
	return "; it is unknown whether requests failed on " + plural.Count(r.Dropped, "dropped connection")
}

func reasonsOf(r *reports.Report) string {
	if r.Refused == 0 {
		return fmt.Sprintf("0 of %d requests were refused", r.Requests)
	}
	var parts []string
	for code, n := range r.ByReason {
		parts = append(parts, fmt.Sprintf("%d %s", n, code))
	}
	slices.Sort(parts)
	return fmt.Sprintf("%d of %d requests were refused: %s", r.Refused, r.Requests, strings.Join(parts, ", "))
}

func ms(v float64) string { return strconv.FormatFloat(v, 'f', 1, 64) + " ms" }

// p99 formats a p99 latency, or "-" if there is none.
func p99(v float64) string {
	if v == 0 {
		return "-"
	}
	return ms(v)
}

// printCanary prints the canary's results, since the nodes count no requests.
func (w *printer) printCanary(r *reports.Report) error {
	if r.Canary == nil {
		_, err := fmt.Fprintln(w.Stdout, escape.Lines(r.Unknown))
		w.Notef("roll %d is %s; refusals were not counted: there was no canary", r.Roll, r.Status)
		return err
	}
	if r.Canary.Unknown != "" {
		w.Notef("not counted: %s", r.Canary.Unknown)
	}

	type namedPhase struct {
		name  string
		phase canary.Phase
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
	err := w.WriteTable([]string{"CANARY", "ATTEMPTS", "FAILED", "LONGEST GAP", "SLOWEST"}, rows)
	if err == nil && len(failures) > 0 {
		_, err = io.WriteString(w.Stdout, "\n")
		err = errors.Join(err, w.WriteTable([]string{"CANARY", "TIMES", "FAILURE"}, failures))
	}

	w.Notef("only the canary's requests are counted: the nodes of another system count nothing")
	w.Notef("the total leaves out the row \"before\", which covers the seconds before each run of the roll took its first step")
	w.printRoute(r.Route)
	if r.LongestHold != nil {
		w.Notef("%s", r.LongestHold.Describe())
		w.Notef("%s", r.LongestHold.Advice())
	}
	if lost := r.Canary.LostWrites; lost > 0 {
		w.Notef("the cluster has lost %s of the canary", plural.Count(int(lost), "acknowledged write"))
	}
	w.Notef("%s", lastLineOfReport(r))
	return err
}

// lastLineOfReport leads with what the applications have felt, if that was measured. The canary bypasses a hold of the
// poolers, so its failures alone would suggest that queries have failed.
func lastLineOfReport(r *reports.Report) string {
	attempts := r.Canary.During.Attempts + r.Canary.After.Attempts
	ofCanary := fmt.Sprintf("%d of %d attempts of the canary failed", r.Refused, attempts)
	if r.Route == nil || r.Route.SinceFirstStep().Attempts == 0 {
		return fmt.Sprintf("roll %d is %s: %s", r.Roll, r.Status, ofCanary)
	}

	route := r.Route.SinceFirstStep()
	ofRoute := fmt.Sprintf("%d of %d attempts failed on the applications' route, and the slowest took %.1f s",
		route.Failed, route.Attempts, float64(route.SlowestMS)/1000)
	return fmt.Sprintf("roll %d is %s: %s; past that route, %s", r.Roll, r.Status, ofRoute, ofCanary)
}

// printRoute says what the applications have felt, or that this is unknown.
func (w *printer) printRoute(route *canary.Report) {
	if route != nil && route.SinceFirstStep().Attempts == 0 {
		w.Notef("on the applications' route through %s, nothing was measured during the roll; before it, %d of %d attempts failed",
			route.Address, route.Before.Failed, route.Before.Attempts)
		return
	}
	if route != nil {
		total := route.SinceFirstStep()
		w.Notef("on the applications' route through %s, %d of %d attempts failed, and the longest time without a success was %.1f s",
			route.Address, total.Failed, total.Attempts, float64(total.GapMS)/1000)
		return
	}

	// A canary of the operator's own may take any route, and the clients of Valkey Cluster connect to each node.
	hasBuiltInCanary := w.target.Canary == nil || w.target.Canary.Command == nil
	if hasBuiltInCanary && !strings.EqualFold(w.target.Profile, systems.Valkey) {
		w.Notef("poolers and load balancers were not measured, because the canary goes straight to the nodes; the value client_address changes that")
	}
}
