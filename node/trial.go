package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/placement/ready"
	"tidal/node/kit/sleep"
	"tidal/node/rules/trial"
)

// trialReportInterval is the time between two progress reports to the guard, which is the process
// that supervises a new binary during its trial.
const trialReportInterval = time.Second

// reportTrialProgress sends reports to the guard while this binary is on trial and the node makes
// progress. Without the reports, the guard would kill this process. The returned function ends
// them.
func (n *node) reportTrialProgress(ctx context.Context) (stop func()) {
	if n.o.Trials == nil || n.o.Trials.Current() == (trial.Terms{}) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a graceful stop needs the reports too
	// Nobody waits for this goroutine, because it blocks if the node is deadlocked. The guard then
	// gets no reports, as intended.
	go func() {
		var progress trialProgress
		for sleep.For(ctx, trialReportInterval) {
			phase := n.currentPhase()
			var reasons []api.Reason
			if phase == ready.Serving { // all parts are built by then
				if !n.trials.OnTrial() {
					return
				}
				reasons = n.notReady()
			}
			if progress.observe(phase, n.startPosition(reasons), reasons) {
				n.o.Trials.Progress()
			}
		}
	}()
	return cancel
}

// startPosition returns a text that changes whenever the node opens more of its storage, or a
// replica that is behind applies an entry or receives more of a snapshot.
func (n *node) startPosition(reasons []api.Reason) string {
	var parts []string
	if step := n.port.step.Load(); step != nil {
		parts = append(parts, *step)
	}

	behind := map[string]bool{}
	for _, reason := range reasons {
		switch {
		case reason.Code != "table-behind":
		case reason.Table == "": // this reason sums up the tables that are not listed by name
			parts = append(parts, reason.Detail)
		case reason.Snapshot != nil:
			parts = append(parts, fmt.Sprintf("%s has %g of a snapshot", reason.Table, *reason.Snapshot))
		default:
			behind[reason.Table] = true
		}
	}
	if len(behind) > 0 {
		for _, replica := range n.tables.All() {
			if behind[replica.Name] {
				parts = append(parts, fmt.Sprintf("%s is at %d", replica.Name, replica.Applied))
			}
		}
	}

	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// trialProgress judges whether a node on trial advances.
type trialProgress struct {
	position string // the phase and the step of the start, at the last observation
	wasReady bool
}

// observe reports whether the node advances. step is the result of startPosition, and reasons say
// why a node in the phase Serving is not ready.
//
// A node that has been ready only has to stay responsive: if it loses its readiness later, the
// cause may well be the network or another node.
func (p *trialProgress) observe(phase ready.Phase, step string, reasons []api.Reason) bool {
	position := string(phase) + ": " + step
	moved := position != p.position
	p.position = position
	if phase == ready.Serving && len(reasons) == 0 {
		p.wasReady = true
	}
	drainedOnPurpose := slices.ContainsFunc(reasons, func(r api.Reason) bool { return r.Code == "draining" })
	return moved || p.wasReady || drainedOnPurpose
}
