package operate

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// machine is a fake cluster of node a, which runs version 1.0 and has a binary installed.
type machine struct {
	installed *api.Program
	silent    bool      // it does not say what stands there
	refuses   string    // what the check of that says; "": it could run the node
	checked   []string  // by hash
	cause     api.Cause // of that refusal
}

func (m *machine) serve(w http.ResponseWriter, r *http.Request) {
	run := api.Incarnation{Node: "a", Start: 1, Suffix: 1}
	address := "http://" + r.Host
	var answer any = api.Health{Status: "ok", Node: "a"}
	switch r.Method + " " + r.URL.Path {
	case "GET /cluster/status":
		answer = api.Status{Cluster: "prod", Members: []api.Member{
			{Node: "a", Address: address, Voter: true, Lease: &api.Lease{Incarnation: run, Address: address, Version: "1.0"}},
		}}
	case "GET /cluster/status/local":
		answer = api.LocalStatus{Node: "a", Incarnation: run, Links: &api.Links{}}
	case "GET /v1/node/binary":
		answer = api.Programs{Node: "a", Running: api.Program{SHA256: "old", Path: "/bin/tidal", Release: api.Release{Version: "1.0"}}, Installed: m.installed}
		if m.silent {
			w.WriteHeader(http.StatusConflict)
			answer = api.Problem{Code: api.CodeConflict, Detail: "it takes no binaries"}
		}
	case "POST /v1/node/binary":
		var c api.ProgramCheck
		_ = json.NewDecoder(r.Body).Decode(&c) // an empty hash is seen
		m.checked, answer = append(m.checked, c.SHA256), m.installed
		if m.refuses != "" {
			w.WriteHeader(http.StatusConflict)
			answer = api.Problem{Code: api.CodeCheckFailed, Detail: m.refuses, Cause: m.cause}
		}
	}
	if err := json.NewEncoder(w).Encode(answer); err != nil {
		panic(http.ErrAbortHandler) // the client sees that
	}
}

func clusterOf(t *testing.T, m *machine) storeCluster {
	t.Helper()
	srv := httptest.NewServer(http.HandlerFunc(m.serve))
	t.Cleanup(srv.Close)
	cl, err := client.New(client.Options{Endpoints: []string{srv.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return storeCluster{Cluster: &store.Cluster{Client: cl}}
}

// upgradeTo plans a roll of a machine to version 1.1, and returns its checks.
func upgradeTo(t *testing.T, m *machine, o plans.Options) []checks.Check {
	t.Helper()
	w := &Session{cluster: clusterOf(t, m)}
	o.Version, o.AllowUnavailable = "1.1", true
	p, err := w.plan(t.Context(), o, nil)
	if err != nil {
		t.Fatal(err)
	}
	return p.Checks
}

func TestPlanChecksTheFilesWithTheInstalledBinary(t *testing.T) {
	newer := &api.Program{SHA256: "new", Path: "/bin/tidal", Release: api.Release{Version: "1.1"}}
	inPlace, manual := plans.Options{Driver: plans.DriverInPlace}, plans.Options{Driver: plans.DriverManual}
	for _, tc := range []struct {
		name    string
		m       machine
		o       plans.Options
		checked []string
		want    checks.Level
	}{
		{"valid", machine{installed: newer}, inPlace, []string{""}, checks.OK},
		{"unknown key", machine{installed: newer, refuses: "unknown key node.zoen", cause: api.CauseUnknownKey}, inPlace, []string{""}, checks.Block},
		{"key of a later release", machine{installed: newer, refuses: "unknown key node.rack", cause: api.CauseUnknownKey}, manual, []string{""}, checks.Warn},
		{"other data", machine{installed: newer, refuses: "node.data is /dada"}, inPlace, []string{""}, checks.Block},
		{"upload", machine{installed: newer, refuses: "it is broken"}, plans.Options{Driver: plans.DriverInPlace, Binary: "next"}, []string{"", ""}, checks.Warn},
		{"busy", machine{installed: newer, refuses: "the binary did not finish in time", cause: api.CauseCheckTimeout}, inPlace, []string{""}, checks.Warn},
		{"plaintext", machine{silent: true}, inPlace, []string{""}, checks.OK},
		{"no binary", machine{}, manual, nil, checks.Warn},
	} {
		results := upgradeTo(t, &tc.m, tc.o)
		c := results[slices.IndexFunc(results, func(c checks.Check) bool { return c.Name == checks.Config })]
		if c.Level != tc.want || !strings.Contains(c.Detail, tc.m.refuses) || !slices.Equal(tc.m.checked, tc.checked) {
			t.Errorf("%s: checked %v with the result %+v", tc.name, tc.m.checked, c)
		}
	}
}

func TestHookExcusesWrongFilesOnlyUntilItHasRun(t *testing.T) {
	m := &machine{installed: &api.Program{}, refuses: "tls.ca is missing"}
	cluster := clusterOf(t, m)
	view, err := cluster.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	runner := &roll.Runner{
		Plan:  &plans.Plan{Options: plans.Options{Driver: plans.DriverExec, Preset: plans.PresetReboot, HookBefore: "true"}},
		Hooks: roll.Hooks{Before: (&Session{}).hook("true", &plans.Plan{}, 1)},
	}
	cluster.prepare(runner, nil)
	if check := runner.Safe(t.Context(), view.Nodes); check.Level != checks.Warn {
		t.Errorf("before the hook, the check is %+v", check)
	}
	if err = runner.Before(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if check := runner.Safe(t.Context(), view.Nodes); check.Level != checks.Block {
		t.Errorf("after the hook, the check is %+v", check)
	}
}

// A missing binary blocks a restart in place, and is a warning for an
// external driver, which may install it.
func TestMissingBinaryOnlyWarnsForExternalDriver(t *testing.T) {
	for driver, want := range map[string]checks.Level{plans.DriverInPlace: checks.Block, plans.DriverExec: checks.Warn, plans.DriverManual: checks.Warn} {
		older := &machine{installed: &api.Program{SHA256: "old", Path: "/bin/tidal", Release: api.Release{Version: "1.0"}}}
		results := upgradeTo(t, older, plans.Options{Driver: driver, Command: "true"})
		at := slices.IndexFunc(results, func(c checks.Check) bool { return c.Name == "binary" })
		if at < 0 || results[at].Level != want || !strings.Contains(results[at].Detail, "node a has 1.0 at /bin/tidal, and 1.1 is wanted") {
			t.Errorf("%s: %+v, want %s", driver, results, want)
		}
		if kill := slices.ContainsFunc(results, func(c checks.Check) bool { return c.Name == "kill-time" }); kill != (driver == plans.DriverExec) {
			t.Errorf("%s: asked for its time to end: %t", driver, kill)
		}
	}
}
