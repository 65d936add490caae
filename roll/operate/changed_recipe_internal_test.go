package operate

import (
	"testing"

	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

func TestResumedUpgradeWantsTheVersionAsTheConvertedRecipeReportsIt(t *testing.T) {
	settings := &recipe.Settings{Profile: "patroni", Nodes: map[string]map[string]any{"a": {"host": "localhost"}}, Restart: "true"}
	config, err := recipe.Read("db", settings)
	if err != nil {
		t.Fatal(err)
	}

	runner := &roll.Runner{Plan: &plans.Plan{Kind: clusterview.KindGeneric, Options: plans.Options{Version: "150018"}}}
	recipeCluster{Cluster: &recipe.Cluster{Config: config}}.prepare(runner, func(string) {})
	if got := runner.Plan.Options.Version; got != "15.18" {
		t.Errorf("the roll wants version %s", got)
	}
}
