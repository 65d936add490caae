package reports

import (
	"fmt"
	"time"
)

// Hold says for how long a pooler has held its clients during a handover, and what they have waited for.
type Hold struct {
	Pooler  string `json:"pooler"`
	TotalMS int64  `json:"total_ms"`
	// TransactionsMS is the wait for the end of the transactions that were running.
	TransactionsMS int64 `json:"transactions_ms"`
	// SystemMS lasts from the request for the switchover until the successor has left recovery.
	SystemMS int64 `json:"system_ms"`
	// RouteMS lasts from then until the pooler's target leads to the successor. It includes the hook after the handover.
	RouteMS int64 `json:"route_ms"`
	// TidalMS is the time before that request, and the time that the guard takes to confirm the route and to resume.
	TidalMS int64 `json:"tidal_ms"`
}

// LongerHold returns the hold that has lasted longer. Each may be nil.
func LongerHold(first, second *Hold) *Hold {
	if first == nil || (second != nil && second.TotalMS > first.TotalMS) {
		return second
	}
	return first
}

// Describe returns a sentence with the parts of the hold.
func (h *Hold) Describe() string {
	return fmt.Sprintf("clients of %s waited up to %s: %s for their own transactions, %s for Patroni, %s for the route, and %s for tidal",
		h.Pooler, seconds(h.TotalMS), seconds(h.TransactionsMS), seconds(h.SystemMS), seconds(h.RouteMS), seconds(h.TidalMS))
}

func seconds(milliseconds int64) string { return fmt.Sprintf("%.2f s", float64(milliseconds)/1000) }

// usualSwitchover is what Patroni needs on a quiet machine. It looks only once a second whether the primary has stopped.
const usualSwitchover = 2 * time.Second

// Advice says how to shorten the largest part of the hold.
func (h *Hold) Advice() string {
	switch max(h.TransactionsMS, h.SystemMS, h.RouteMS, h.TidalMS) {
	case h.RouteMS:
		return "the route took longest: tell it of the new primary at once, with hook_after_handover or a callback of Patroni"
	case h.TransactionsMS:
		return "the running transactions took longest: lower hold_drain_limit, so that tidal waits for a calmer moment"
	case h.TidalMS:
		return "tidal took longest, mostly for its eight logins at the pooler's target: look for a busy machine or a slow login there"
	}

	if h.SystemMS <= usualSwitchover.Milliseconds() {
		return "Patroni took longest, and no setting shortens a switchover of this length"
	}
	return "Patroni took longest: its log shows whether the primary was slow to stop, or the successor slow to replay and to run " +
		"restore_command or pre_promote"
}
