package recipe_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

// hangingPages answers every request with a number, except that node c can hang.
type hangingPages struct {
	hangs   atomic.Bool
	hanging atomic.Int32
}

func (p *hangingPages) RoundTrip(r *http.Request) (*http.Response, error) {
	if p.hangs.Load() && r.URL.Host == "c" {
		p.hanging.Add(1)
		defer p.hanging.Add(-1)
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("7"))}, nil
}

func surveyOf(t *testing.T, s *recipe.Settings, transport http.RoundTripper) *recipe.Survey {
	t.Helper()
	s.Nodes = map[string]map[string]any{"a": {}, "b": {}, "c": {}}
	s.Restart = "false"
	s.ProbeLimit = "1m"
	config, err := recipe.Read("db", s)
	if err != nil {
		t.Fatal(err)
	}
	cluster := &recipe.Cluster{Config: config, HTTP: &http.Client{Transport: transport}}
	return cluster.Survey(2*time.Second, 1)
}

func TestSurveyOfAHangingNodePilesNothingUpAndDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const page = "http://{node}/"
		pages := &hangingPages{}
		survey := surveyOf(t, &recipe.Settings{Ready: page, Incarnation: page, Safe: page, Lag: map[string]any{"url": page, "unit": "s"}}, pages)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go survey.Run(ctx)
		expectAfter := func(wait time.Duration, stateOfC probed.State, stopOfA string) {
			t.Helper()
			sleep.For(ctx, wait)
			nodes := survey.Snapshot().Nodes
			if a := nodes[0]; a.State != probed.Serving || a.Age > 3*time.Second || a.LagText("s") != "7 s" || a.StopText() != stopOfA {
				t.Errorf("node a is %+v, want %q", a, stopOfA)
			}
			if c := nodes[2]; c.State != stateOfC || (c.Lag != nil) != (stateOfC == probed.Serving) || pages.hanging.Load() > 3 {
				t.Errorf("node c has %d open requests, and is %+v, want %s", pages.hanging.Load(), c, stateOfC)
			}
		}
		expectAfter(time.Second, probed.Serving, "yes")
		pages.hangs.Store(true)
		expectAfter(30*time.Second, probed.Stale, "? no answer about c")
		expectAfter(time.Minute, probed.Unknown, "no: no answer from c")
		pages.hangs.Store(false)
		expectAfter(time.Minute, probed.Serving, "yes")
	})
}

func TestSurveyKeepsLittleOfHugeAnswersAndNoSecret(t *testing.T) {
	t.Setenv("DB_PASSWORD", "swordfish-"+strings.Repeat("x", 60))
	const flood = "head -c 3000000 /dev/zero"
	survey := surveyOf(t, &recipe.Settings{
		Secrets:     []string{"DB_PASSWORD"},
		Incarnation: "echo 1",
		Ready:       flood + "; exit 1",
		Version:     flood,
		Leader:      map[string]any{"command": `echo "\"$DB_PASSWORD\""`, "jq": ".leads"},
		Lag:         map[string]any{"command": "yes 1 | head -c 3000000", "jq": ".", "unit": "s"},
	}, nil)
	survey.AskAll(t.Context())
	n := survey.Snapshot().Nodes[0]
	if n.State != probed.NotReady || len(n.Why)+len(n.Version) > 1100 || !strings.Contains(n.Unknown[probed.Lag], "too much") {
		t.Errorf("%s, with %d and %d bytes; unknown: %q", n.State, len(n.Why), len(n.Version), n.Unknown)
	}
	if cause := n.Unknown[probed.Leader]; cause == "" || strings.Contains(cause, "swordfish") {
		t.Errorf("the probe leader fails with %q", cause)
	}
}

func TestSurveyReadsACertificateThatTheProbesRefuse(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	survey := surveyOf(t, &recipe.Settings{Ready: server.URL, Incarnation: server.URL}, &http.Transport{})
	survey.AskAll(t.Context())
	if n := survey.Snapshot().Nodes[0]; n.State != probed.Unknown || !n.IsSilent() || n.Expires == nil || !n.Expires.Equal(server.Certificate().NotAfter) {
		t.Errorf("%+v", n)
	}
}

func TestSurveyShowsOnlyPlausibleLags(t *testing.T) {
	for answer, want := range map[string]string{"1.5": "1.5 s", "-0.0": "0 s", "-1": "?", "1e300": "?"} {
		lag := map[string]any{"command": "echo " + answer, "unit": "s"}
		survey := surveyOf(t, &recipe.Settings{Ready: "echo 1", Incarnation: "echo 1", Lag: lag}, nil)
		survey.AskAll(t.Context())
		node := survey.Snapshot().Nodes[0]
		if got := node.Cell(probed.Lag, node.LagText("s")); got != want {
			t.Errorf("the answer %s shows as %q, want %q", answer, got, want)
		}
	}
}

func TestSurveyForgetsThatAStopWasSafeOnceANodeRestarts(t *testing.T) {
	// The shell's process id makes each look find a new incarnation.
	survey := surveyOf(t, &recipe.Settings{Ready: "true", Incarnation: "echo $$", Safe: "true"}, nil)
	survey.AskAll(t.Context())
	before := survey.Snapshot().Nodes[0].StopText()
	survey.AskStates(t.Context(), []string{"c"})
	after := survey.Snapshot().Nodes[0].StopText()
	if before != "yes" || after != "? asking" {
		t.Errorf("whether a may stop is %q before the restart of c, and %q after it", before, after)
	}
}

func TestSurveyExplainsAProbeThatOutlastsTheCallersDeadline(t *testing.T) {
	survey := surveyOf(t, &recipe.Settings{Ready: "true", Incarnation: "sleep 60"}, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	survey.AskStates(ctx, nil)
	if why := survey.Snapshot().Nodes[0].Why; why != "it did not answer in time" {
		t.Errorf("the cause is %q", why)
	}
}

func TestNodeIsDownOnlyWithEvidence(t *testing.T) {
	for cause, want := range map[string]probed.State{
		"dial: connect: connection refused":                     probed.Down,
		"context deadline exceeded; latest: connection refused": probed.Down,
		"the service is inactive":                               probed.Down,
		"ssh: connect to host a port 22: Connection timed out":  probed.Unknown,
		"dial: connect: no route to host":                       probed.Unknown,
	} {
		survey := surveyOf(t, &recipe.Settings{Ready: "true", Incarnation: "echo '" + cause + "'; exit 1"}, nil)
		survey.AskAll(t.Context())
		if n := survey.Snapshot().Nodes[0]; n.State != want || !n.IsSilent() {
			t.Errorf("after %q, the node is %s, want %s", cause, n.State, want)
		}
	}
}

func TestNodeMayStopOnlyIfItsPlanPasses(t *testing.T) {
	survey := surveyOf(t, &recipe.Settings{Ready: "true", Incarnation: "echo 1"}, nil)
	survey.CheckStop = func(_ context.Context, _ *clusterview.View, node string) []checks.Check {
		if node == "b" {
			return []checks.Check{{Level: checks.Block, Detail: "sudo does not work"}}
		}
		return []checks.Check{{Level: checks.Unknown}}
	}
	survey.AskAll(t.Context())

	nodes := survey.Snapshot().Nodes
	if nodes[0].StopText() != "yes" || nodes[1].StopText() != "no: sudo does not work" {
		t.Errorf("whether a may stop is %q, and b %q", nodes[0].StopText(), nodes[1].StopText())
	}
}
