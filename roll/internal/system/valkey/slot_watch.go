package valkey

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/roll/internal/system"
)

// This file finds a resharding between two of its slots, when no node shows an open one.

// slotsStillTime is the time for which the slots must have stood still before a primary stops.
const slotsStillTime = 3 * time.Second

// slotWatch remembers how the slots were divided among the shards. It is safe for concurrent use.
type slotWatch struct {
	// stillTime is slotsStillTime, except in tests.
	stillTime time.Duration

	mu       sync.Mutex
	division string
	// since is the time of the first look that has shown the division. hasChanged is set if an earlier one showed another.
	since      time.Time
	hasChanged bool
}

// slotStillness is the state of a slotWatch at one look.
type slotStillness struct{ isProven, hasMovedLately bool }

// note takes the division from a look.
func (w *slotWatch) note(s *snapshot) slotStillness {
	division := s.divisionOfSlots()

	w.mu.Lock()
	defer w.mu.Unlock()
	if division != w.division && division != "" {
		w.hasChanged = w.division != ""
		w.division = division
		w.since = time.Now()
	}

	isProven := time.Since(w.since) >= w.stillTime
	return slotStillness{isProven: isProven, hasMovedLately: w.hasChanged && !isProven}
}

// divisionOfSlots leaves out the owners, so that a failover is no change. It covers all shards, because a rebalancing
// turns from one to the next.
func (s *snapshot) divisionOfSlots() string {
	var shards []string
	for _, e := range s.entries() {
		if e.holdsSlots() {
			shards = append(shards, fmt.Sprint(e.slots))
		}
	}
	slices.Sort(shards)
	return strings.Join(shards, " ")
}

// checkSlotsStandStill refuses the stop of a primary if any look has shown a resharding.
func (s *snapshot) checkSlotsStandStill(q *system.Question, primary *node) error {
	if q.IsLastLook {
		return nil // A resharding is no damage.
	}

	for _, look := range append(slices.Clone(s.earlierLooks), s) {
		if seen := look.byID(primary.valkeyID); seen != nil {
			if err := look.checkNoSlotMoves(seen); err != nil {
				return err
			}
		}
	}

	if s.stillness.hasMovedLately {
		return system.RefuseForNow("slots have moved between the shards in the last seconds", "wait until the resharding has finished")
	}
	return nil
}

// needsLongerLookAtSlots reports whether it is too early to say that the slots stand still. Only a plan waits for the
// whole time, and the search for damage takes a second look.
func (s *snapshot) needsLongerLookAtSlots(q *system.Question) bool {
	if s.stillness.isProven || q.IsLastLook || len(s.stoppingPrimaries(q)) == 0 {
		return false
	}
	return q.LogsIn || len(s.earlierLooks) == 0
}
