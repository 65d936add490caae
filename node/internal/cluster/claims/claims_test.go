package claims_test

import (
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster/claims"
)

func TestOnlyLaterEpochTakesOverClaim(t *testing.T) {
	var s claims.State
	now := time.Unix(1, 0)
	for _, step := range []struct {
		name  string
		after time.Duration
		order api.NodeOrder
		want  api.Code
	}{
		{"first claim", 0, api.NodeOrder{By: "ann"}, ""},
		{"renewal without the epoch", 0, api.NodeOrder{By: "ann"}, ""},
		{"another operator", 0, api.NodeOrder{By: "bob"}, api.CodeClaimed},
		{"higher epoch", 0, api.NodeOrder{By: "bob", Epoch: 5}, ""},
		{"roll during an operator's claim", 0, api.NodeOrder{Roll: 1, Epoch: 2}, api.CodeClaimed},
		{"renewal after expiry", time.Minute, api.NodeOrder{By: "bob", Epoch: 5}, api.CodeClaimed},
		{"roll after expiry", 0, api.NodeOrder{Roll: 1, Epoch: 2}, ""},
		{"next holder of the roll", 0, api.NodeOrder{Roll: 1, Epoch: 3}, ""},
		{"previous holder of the roll", 0, api.NodeOrder{Roll: 1, Epoch: 2}, api.CodeStaleEpoch},
	} {
		now = now.Add(step.after)
		var err error
		if step.order.Roll != 0 {
			_, err = s.AcquireForRoll(step.order, now, time.Minute)
		} else {
			_, err = s.Acquire(step.order.Epoch, step.order.By, now, time.Minute)
		}
		if api.CodeOf(err) != step.want {
			t.Errorf("%s: %v, want %q", step.name, err, step.want)
		}
	}
}

func TestFullDiskStopAndRemovalDrainWithoutClaim(t *testing.T) {
	var s claims.State
	var draining atomic.Bool
	now := time.Unix(1, 0)
	for reason, set := range map[string]func(bool){"disk full": s.SetDiskFull, "stop": s.SetStopping, "removal": s.SetRemoving} {
		for _, on := range []bool{true, false} {
			set(on)
			if claim, changed, _ := s.Evaluate(now, &draining); claim != nil || !changed || draining.Load() != on {
				t.Errorf("%s %t: claim %v, changed %t, draining %t", reason, on, claim, changed, draining.Load())
			}
			if got := s.Requested(now); got != (on && reason != "disk full") {
				t.Errorf("%s %t: requested %t", reason, on, got)
			}
		}
	}
}
