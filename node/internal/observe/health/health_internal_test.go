package health

import (
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/placement/ready"
)

func TestWaitingMessageAppearsOnMostRelevantReason(t *testing.T) {
	for _, test := range []struct {
		codes []string
		at    int
	}{
		{[]string{"starting"}, 0},
		{[]string{"starting", "forming"}, 1},
		{[]string{"no-lease", "isolated"}, 0},
		{[]string{"isolated"}, -1},
	} {
		var reasons []api.Reason
		for _, c := range test.codes {
			reasons = append(reasons, api.Reason{Code: c, Detail: "it is so"})
		}
		explain(reasons, "the reason")
		for i, r := range reasons {
			want := "it is so"
			if i == test.at {
				want += ": the reason"
			}
			if r.Detail != want {
				t.Errorf("%v: %s says %q", test.codes, r.Code, r.Detail)
			}
		}
	}
}

// A failed liveness probe restarts the node.
func TestShortStallPassesLivenessProbe(t *testing.T) {
	for stalledFor, want := range map[time.Duration]string{0: "ok", time.Second: "ok", liveAfter: "unavailable"} {
		s := New(Options{
			Phase: func() ready.Phase { return ready.Serving },
			Stall: func() (time.Duration, bool) { return stalledFor, stalledFor >= time.Second },

			StallCause: func() string { return "the cause" },
		})
		if h := s.Health(server.CheckLive); h.Status != want {
			t.Errorf("after %v: %+v", stalledFor, h)
		}
	}
}
