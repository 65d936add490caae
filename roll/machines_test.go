package roll_test

import (
	"context"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/plans"
)

// A second change of leader would cost the clients something, and gain nothing.
func TestLeaderOnAMachineOfItsOwnDoesNotTakeOverAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := newFakeCluster().run(t, plans.Options{}, func(r *roll.Runner) {
			takeOver := func(_ context.Context, node string, _ roll.Hold) error {
				t.Errorf("node %s takes over", node)
				return nil
			}
			r.System = capableCluster{r.System, roll.Capabilities{TakeOver: takeOver}}
		})
		if err != nil {
			t.Error(err)
		}
	})
}
