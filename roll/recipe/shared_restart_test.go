package recipe_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pelletier/go-toml/v2"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

func TestPlanRefusesACommandThatStopsTwoNodes(t *testing.T) {
	script := filepath.Join(t.TempDir(), "restart")
	if err := os.WriteFile(script, []byte("docker restart $TIDAL_NODE"), 0o700); err != nil {
		t.Fatal(err)
	}
	const nodes = `
ready = "true"
incarnation = "echo 1"
nodes = {a = {host = "x", port = 1}, b = {host = "x", port = 2}, c = {host = "y", port = 1}}`

	for _, test := range []struct {
		keys      string
		options   plans.Options
		isRefused bool
	}{
		{keys: `restart = "ssh {host} docker compose restart"`, isRefused: true},
		{keys: `restart = ["docker", "compose", "restart"]`, isRefused: true},
		{keys: `restart = "stop {host}"`, options: plans.Options{Preset: plans.PresetPatch}, isRefused: true},
		{keys: `restart = "stop {host}"`, options: plans.Options{Preset: plans.PresetReboot}},
		{keys: `restart = "stop {host}"`, options: plans.Options{Only: []string{"c"}}},
		{keys: `restart = "stop {host}"`, options: plans.Options{Only: []string{"a"}}, isRefused: true},
		{keys: `restart = "stop {host} {port}"`},
		{keys: `restart = "false"`},
		{keys: `restart = "make restart"`},
		{keys: `restart = "stop # {node}"`},
		{keys: `restart = "docker restart $TIDAL_NODE"`},
		{keys: `restart = "sh ` + script + `"`},
		{keys: `restart = {command = "kill $PID", env = {PID = "cat {node}.pid"}}`},
		{keys: "drain_stops = true\ndrain = 'stop {node}'\nrestart = 'docker compose up -d'"},
		{keys: "drain_stops = true\ndrain = 'stop {node}'\nrestart = 'docker compose restart'", isRefused: true},
		{keys: "drain_stops = true\ndrain = 'stop {host}'\nrestart = 'start {node}'", isRefused: true},
	} {
		var settings recipe.Settings
		if err := toml.Unmarshal([]byte(test.keys+nodes), &settings); err != nil {
			t.Fatal(err)
		}
		config, err := recipe.Read("prod", &settings)
		if err != nil {
			t.Fatal(err)
		}

		test.options.Driver = clusterview.KindGeneric
		view := &clusterview.View{Kind: clusterview.KindGeneric, Nodes: []clusterview.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}}
		plan, err := (&recipe.Cluster{Config: config}).Plan(t.Context(), view, test.options)
		if err != nil {
			t.Fatal(err)
		}

		isRefused := slices.ContainsFunc(checks.Blocked(plan.Checks), func(c checks.Check) bool { return c.Name == checks.Restart })
		if isRefused != test.isRefused {
			t.Errorf("%s with %q and %v: refused is %t", test.keys, test.options.Preset, test.options.Only, isRefused)
		}
	}
}
