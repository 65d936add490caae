package recipe

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

// routedSystem has a route on which only a request that writes nothing gets the answer failure.
type routedSystem struct {
	*fakeSystem

	failure error
}

func (routedSystem) TryRoute(context.Context) error { return errors.New("the survey has written") }

func (s routedSystem) TryRouteWithoutWrite(context.Context) error { return s.failure }

func TestNoServingNodeMayStopWhileTheRouteFails(t *testing.T) {
	for want, failure := range map[string]error{"yes": nil, "no: the applications' route fails": errors.New("refused")} {
		settings := patroniSettings()
		settings.Values = map[string]any{"client_address": "192.0.2.9:6432"}
		cluster, fake := withFakeSystem(t, settings)
		cluster.mu.system = routedSystem{fakeSystem: fake, failure: failure}

		survey := cluster.Survey(time.Second, 1)
		survey.AskAll(t.Context())
		seen := survey.Snapshot()

		namesRoute := strings.HasSuffix(seen.RouteFailure, "192.0.2.9:6432 fails: refused")
		if seen.Nodes[1].StopText() != want || namesRoute != (failure != nil) {
			t.Errorf("with %v: %+v", failure, seen)
		}
	}
}
