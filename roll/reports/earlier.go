package reports

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/roll/canary"
)

// EarlierRuns holds the results from before a roll was resumed. Each pause stores a report that
// includes all earlier reports, so only the last one is needed. If an operator's process died
// without a report, the figures of its run are missing.
type EarlierRuns struct {
	Report *Report // the report of the last pause, or nil
	gap    string  // description of the missing figures, or ""
}

// EarlierOf returns the results from before the roll's current epoch.
func EarlierOf(r *api.Roll) EarlierRuns {
	var e EarlierRuns
	var err error
	e.Report, err = readReport(r)
	switch {
	case err != nil:
		e.gap = fmt.Sprintf("requests before the roll was taken over: %v", err)
	case e.Report == nil && len(r.Nodes) > 0:
		e.gap = "requests before the roll was taken over: the previous operator left no report"
	case e.Report != nil && e.Report.Epoch+1 < r.Epoch:
		e.gap = "requests from the last pause until the roll was taken over: the previous operator left no report"
	}
	return e
}

// readReport decodes the report in the journal, or returns nil if there is none.
func readReport(r *api.Roll) (*Report, error) {
	if len(r.Report) == 0 {
		return nil, nil //nolint:nilnil // a missing report is not an error
	}
	out := &Report{}
	if err := json.Unmarshal(r.Report, out); err != nil {
		return nil, fmt.Errorf("read the report: %w", err)
	}
	// Reports that releases before 0.3.0 have stored lack the note that clients were not measured.
	out.noteUnmeasured()
	return out, nil
}

// Of returns the report of roll r, or nil if it has none. It returns nil for a running roll,
// whose stored report is only that of its last pause. If the roll was aborted or unlocked after a
// pause, the result has the figures of that pause and the roll's current status.
func Of(r *api.Roll) (*Report, error) {
	if r.Status == api.RollRunning {
		return nil, nil //nolint:nilnil // a missing report is not an error
	}
	out, err := readReport(r)
	if out == nil || out.Status == string(r.Status) {
		return out, err
	}
	e := EarlierOf(r)
	out.Status = string(r.Status)
	out.Why = r.Why
	out.Hint = ""
	out.Epoch = r.Epoch
	for i := range out.Nodes {
		out.Nodes[i].Unknown = joinGaps(out.Nodes[i].Unknown, e.gap)
	}
	out.Canary = e.joinCanaries(out.Canary, nil)
	out.Route = e.joinCanaries(out.Route, nil)
	return out, nil
}

// AddTo adds the earlier results to the report of a run.
func (e *EarlierRuns) AddTo(r *Report) {
	if e.Report == nil && e.gap == "" {
		return
	}
	was := &Report{}
	if e.Report != nil {
		was = e.Report
	}

	for i := range r.Nodes {
		n := &r.Nodes[i]
		old := NodeReport{}
		if at := slices.IndexFunc(was.Nodes, func(o NodeReport) bool { return o.Node == n.Node }); at >= 0 {
			old = was.Nodes[at]
		}
		n.add(&old)
		n.Unknown = e.mergeGaps(old.Unknown, n.Unknown)
	}

	r.Requests += was.Requests
	r.Refused += was.Refused
	r.Dropped += was.Dropped
	r.ByReason = sums(was.ByReason, r.ByReason)
	r.LongestMS = max(r.LongestMS, was.LongestMS)
	r.P99During = max(r.P99During, was.P99During)
	// Keep the first run's P99Before as the baseline. This run measured its own in the minute
	// before it began, when the roll was already running or paused.
	r.P99Before = was.P99Before
	r.Canary = e.joinCanaries(r.Canary, was.Canary)
	r.Route = e.joinCanaries(r.Route, was.Route)
	r.LongestHold = LongerHold(r.LongestHold, was.LongestHold)
}

// mergeGaps combines the descriptions of what is missing from a node's figures in the earlier runs
// and in the current run.
func (e *EarlierRuns) mergeGaps(was, now string) string {
	switch {
	case was == neverAnswered && now == neverAnswered:
		return neverAnswered
	case was == neverAnswered:
		was = "everything before the roll was resumed: it did not answer"
	case now == neverAnswered:
		now = "everything since the roll was resumed: it did not answer"
	}
	return joinGaps(joinGaps(was, e.gap), now)
}

// joinCanaries returns the results of a canary in this run and in the earlier ones. Each of the three may be nil.
func (e *EarlierRuns) joinCanaries(now, was *canary.Report) *canary.Report {
	switch {
	case now == nil:
		now = was
	case was != nil:
		now.Before.Add(&was.Before)
		now.During.Add(&was.During)
		now.After.Add(&was.After)
		now.LostWrites += was.LostWrites
		now.Unknown = joinGaps(was.Unknown, now.Unknown)
	}
	if now != nil {
		now.Unknown = joinGaps(now.Unknown, e.gap)
	}
	return now
}

// add adds the figures of an earlier run to n. It keeps the larger of the two values of P99During,
// which is an upper bound for the p99 of both runs together.
func (n *NodeReport) add(was *NodeReport) {
	n.Requests += was.Requests
	n.Refused += was.Refused
	n.ByReason = sums(was.ByReason, n.ByReason)
	n.LongestMS = max(n.LongestMS, was.LongestMS)
	n.ShutMS = max(n.ShutMS, was.ShutMS)
	n.UnusedConnections += was.UnusedConnections
	n.StalledTransfers += was.StalledTransfers
	n.P99Before = was.P99Before
	n.P99During = max(n.P99During, was.P99During)
}

// sums returns a new map that holds, for each error code, the sum of its counts in a and b.
func sums(a, b map[api.Code]uint64) map[api.Code]uint64 {
	out := maps.Clone(a)
	for code, n := range b {
		if out == nil {
			out = map[api.Code]uint64{}
		}
		out[code] += n
	}
	return out
}
