package operate

import (
	"testing"

	"tidal/roll"
	"tidal/roll/recipe"
)

func TestResumedUpgradeWantsTheVersionAsTheConvertedRecipeReportsIt(t *testing.T) {
	settings := &recipe.Settings{Profile: "patroni", Nodes: map[string]map[string]any{"a": {"host": "localhost"}}, Restart: "true"}
	config, err := recipe.Read("db", settings)
	if err != nil {
		t.Fatal(err)
	}

	runner := &roll.Runner{Plan: &roll.Plan{Kind: roll.KindGeneric, Options: roll.Options{Version: "150018"}}}
	recipeCluster{Cluster: &recipe.Cluster{Config: config}}.prepare(runner, func(string) {})
	if got := runner.Plan.Options.Version; got != "15.18" {
		t.Errorf("the roll wants version %s", got)
	}
}
