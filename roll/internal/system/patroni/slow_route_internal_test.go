package patroni

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// guardedPooler holds its clients, and has a guard.
type guardedPooler struct{ system.Pooler }

func (guardedPooler) State(context.Context) ([]machine.PoolerProcess, error) {
	return []machine.PoolerProcess{{IsPaused: true, IsGuarded: true}}, nil
}

func TestSlowRouteToAWorkingSuccessorGetsTheWholeHold(t *testing.T) {
	const holdLimit = 20 * time.Second

	for isReadOnly, wanted := range map[bool]time.Duration{false: holdLimit, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			scene, recorded := newHoldScene(t)
			recorded.recipe.PoolerAt = func(systems.Address, string) system.Pooler { return guardedPooler{} }
			scene.isReadOnly = isReadOnly

			began := time.Now()
			scene.promotedAt = began
			held := &heldSwitchover{
				cluster: recorded,
				planned: switchover{leader: &node{id: "a"}, successor: &node{id: "b"}},
				terms:   machine.HoldTerms{Limit: holdLimit},
				times:   switchoverTimes{requested: began, promoted: began},
			}

			if err := held.excludeFaultOfPoolers(t.Context()); err != nil || time.Since(began) != wanted {
				t.Errorf("with a successor that is read-only: %t, the return begins after %s: %v", isReadOnly, time.Since(began), err)
			}
		})
	}
}
