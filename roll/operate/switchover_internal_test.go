package operate

import (
	"testing"

	"tidal/roll/plans"
	"tidal/roll/recipe"
)

func TestSwitchoverTakesOnlyWhatConcernsAHandoverFromTheOperatorsFile(t *testing.T) {
	config, err := recipe.Read("db", &recipe.Settings{Profile: "patroni", Restart: "true", Nodes: map[string]map[string]any{"a": {"host": "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	cluster := &recipe.Cluster{Config: config}
	session := &Session{Recipe: cluster, cluster: recipeCluster{Cluster: cluster}}
	session.Target.Profile = "patroni"
	file := &session.Target.Roll
	file.MaxRefusals, file.HookBefore, file.HookBeforeHandover, file.HookAfterHandover = 15, "restart", "before", "after"

	got, err := session.switchoverOptions(Request{Switchover: &plans.Switchover{To: "a"}})
	if err != nil {
		t.Fatal(err)
	}
	if got.MaxRefusals != 15 || got.HookBefore != "" || got.HookBeforeHandover != "before" || got.HookAfterHandover != "after" {
		t.Errorf("the options are %+v", got)
	}
}
