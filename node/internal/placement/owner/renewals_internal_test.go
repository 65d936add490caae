package owner

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/format/history"
	"tidal/node/internal/state/table"
)

// commitTime is the time that an entry takes in a renewalRig.
const commitTime = time.Millisecond

// renewalRig sends renewals as Tables.renew does, and counts their entries.
type renewalRig struct {
	*testing.T

	queue   renewals
	entries atomic.Int64
}

// renew returns the time that a renewal has taken. It fails the test if an entry that was proposed before the renewal has
// answered it, because the lease would then end early.
func (r *renewalRig) renew(id history.LeaseID) time.Duration {
	begun := time.Now()
	b, place, earlier := r.queue.join(id)
	if place == 0 {
		r.queue.run(b, earlier, func(leases []history.LeaseID) (*table.Answer, error) {
			r.entries.Add(1)
			proposed := slices.Clone(leases)
			<-time.After(commitTime)
			if !slices.Equal(proposed, b.leases) {
				r.Errorf("an entry was proposed with the leases %v, and answers for %v", proposed, b.leases)
			}
			return nil, nil
		})
	}
	<-b.done
	return time.Since(begun)
}

// crowd lets clients renew again and again, each after a pause of its own. It returns the longest renewal.
func (r *renewalRig) crowd(clients, rounds int) time.Duration {
	longest := make([]time.Duration, clients)
	var running sync.WaitGroup
	for client := range clients {
		running.Go(func() {
			for round := range rounds {
				longest[client] = max(longest[client], r.renew(history.LeaseID(client+1)))
				<-time.After(time.Duration((client*7+round*13)%80) * 100 * time.Microsecond)
			}
		})
	}
	running.Wait()
	return slices.Max(longest)
}

func TestManyClientsGatherTheirRenewalsInFewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, rounds = 64, 50
		r := &renewalRig{T: t}
		longest := r.crowd(clients, rounds)

		if shared := clients * rounds / r.entries.Load(); shared < 16 {
			t.Errorf("an entry has %d renewals on average, want at least 16", shared)
		}
		if longest > renewalGap+commitTime {
			t.Errorf("a renewal has taken %s", longest)
		}
	})
}

func TestSingleClientWaitsForNoOtherRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &renewalRig{T: t}
		if took := r.renew(1); took != commitTime {
			t.Errorf("the first renewal has taken %s", took)
		}

		r.crowd(64, 1)
		if took := r.renew(1); took > renewalGap+commitTime {
			t.Errorf("the first renewal after a crowd has taken %s", took)
		}
		if took := r.renew(1); took != commitTime {
			t.Errorf("the second renewal after a crowd has taken %s", took)
		}
	})
}
