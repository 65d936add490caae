package patroni

import (
	"time"

	"tidal/roll/internal/machine"
	"tidal/roll/reports"
)

// This file finds out what the clients of a hold have waited for. The poolers' machines and tidal have different clocks,
// so only lengths of time are compared. The clocks meet in one moment: when tidal gets the answer that a pooler holds.

// switchoverTimes has the moments of a switchover by tidal's own clock.
type switchoverTimes struct {
	// holding has the answers in which the poolers have confirmed the hold.
	holding []poolerAnswer
	// requested is the start of the request to Patroni, and promoted is when tidal has seen the successor as a primary.
	requested, promoted time.Time
}

// reportHolds splits the hold of each process that has resumed for the new primary.
func (h *heldSwitchover) reportHolds(ended []poolerAnswer) {
	if h.times.promoted.IsZero() {
		return
	}

	for i, answer := range ended {
		holding := h.times.holding[i]
		for k := range min(len(answer.processes), len(holding.processes)) {
			process := &answer.processes[k]
			if process.Hold != machine.HoldWasRouted {
				continue
			}

			// The slowest pooler delays the request, so the others' answers are older by then.
			requested := holding.processes[k].Times.Reported + h.times.requested.Sub(holding.received)
			hold := splitHold(process.Times, requested, requested+h.times.promoted.Sub(h.times.requested))
			hold.Pooler = answer.address.String()
			h.recipe.Watcher().ReportHold(&hold)
		}
	}
}

// splitHold takes two moments of the switchover by the pooler's clock. The parts add up to the whole.
func splitHold(times machine.HoldTimes, requested, promoted time.Duration) reports.Hold {
	// A route that leads to the successor beforehand lets the guard see the promotion before tidal does.
	routed := max(times.LastAstray, requested)
	promoted = min(promoted, routed)

	return reports.Hold{
		TotalMS:        times.HeldFor().Milliseconds(),
		TransactionsMS: (times.Drained - times.Began).Milliseconds(),
		SystemMS:       (promoted - requested).Milliseconds(),
		RouteMS:        (routed - promoted).Milliseconds(),
		TidalMS:        (requested - times.Drained + times.Resumed - routed).Milliseconds(),
	}
}
