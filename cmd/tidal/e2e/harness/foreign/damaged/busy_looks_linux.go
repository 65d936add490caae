package damaged

// This file looks at a healthy cluster of NATS or Valkey many times, while applications keep it busy.

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

// CheckLooksRaiseNoAlarm repeats each application without a pause, and demands that each `tidal status` lets all nodes stop.
func CheckLooksRaiseNoAlarm(t *testing.T, operator *Operator, applications []func(ctx context.Context, round int) error) {
	t.Helper()
	const (
		lookCount     = 200
		operatorCount = 4
	)
	operator.WriteRecipe(t)

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	successes := make([]atomic.Int64, len(applications))
	for index, application := range applications {
		running.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				if application(ctx, round) == nil {
					successes[index].Add(1)
				}
			}
		})
	}

	var operators sync.WaitGroup
	for number := range operatorCount {
		operators.Go(func() {
			t.Run("operator-"+strconv.Itoa(number+1), func(t *testing.T) {
				for range lookCount / operatorCount {
					if permitted, answers := operator.NodesThatMayStop(t); len(permitted) < len(operator.Setup.ListedNodes) {
						t.Errorf("%v; status says:\n%s", ErrHealthyRefused, answers)
					}
				}
			})
		})
	}
	operators.Wait()
	stop()
	running.Wait()

	for index := range successes {
		rounds := successes[index].Load()
		t.Logf("application %d has made %d rounds", index+1, rounds)
		if rounds < lookCount {
			t.Errorf("application %d has hardly kept the cluster busy", index+1)
		}
	}
}
