package node

import (
	"context"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/placement/ready"
	"tidal/node/unstable/sleep"
	"tidal/node/unstable/trial"
)

// trialReportInterval is the time between two reports to the guard of a trial.
const trialReportInterval = time.Second

// reportTrialProgress keeps the guard of a trial from killing this process, as long as the node
// advances. The returned function ends the reports.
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
			if progress.observe(phase, n.port.step.Load(), reasons) {
				n.o.Trials.Progress()
			}
		}
	}()
	return cancel
}

// trialProgress judges whether a node on trial advances.
type trialProgress struct {
	position string // the phase and the step of the start, at the last observation
	wasReady bool
}

// observe reports whether the node advances. step is the step of its start, or nil. reasons say
// why a node in the phase Serving is not ready.
//
// Catching up may take any time. A node that has been ready only has to stay responsive: if it
// loses its readiness later, the cause may well be the network or another node.
func (p *trialProgress) observe(phase ready.Phase, step *string, reasons []api.Reason) bool {
	position := string(phase)
	if step != nil {
		position += ": " + *step
	}
	moved := position != p.position
	p.position = position
	if phase == ready.Serving && len(reasons) == 0 {
		p.wasReady = true
	}
	waitsWithGoodReason := slices.ContainsFunc(reasons, func(r api.Reason) bool {
		return r.Code == "table-behind" || r.Code == "draining"
	})
	return moved || p.wasReady || waitsWithGoodReason
}
