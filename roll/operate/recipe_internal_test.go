package operate

import (
	"bytes"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// A resumed roll runs and counts the canary of the current operator's file.
func TestResumedRollUsesCurrentCanary(t *testing.T) {
	for name, x := range map[string]struct{ was, now, says string }{
		"the same":   {was: "/bin/sh -c 'ask {attempt}'", now: "ask {attempt}"},
		"none":       {},
		"it is gone": {was: "ask", says: "has no canary any more: refusals are not counted"},
		"it is new":  {now: "ask", says: "the plan had none, and its failures count"},
		"another":    {was: "ask", now: "other", says: "the plan had another"},
	} {
		s := &recipe.Settings{
			Nodes: map[string]map[string]any{"a": {"host": "x"}}, Ready: "true", Incarnation: "true", Restart: "true",
		}
		if x.now != "" {
			s.Canary = &recipe.CanarySettings{Command: x.now}
		}
		conf, err := recipe.Read("db", s)
		if err != nil {
			t.Fatal(err)
		}
		var talk bytes.Buffer
		g := recipeCluster{Cluster: &recipe.Cluster{Config: conf}}
		r := &roll.Runner{Plan: &plans.Plan{Kind: clusterview.KindGeneric, Canary: x.was}, Roll: api.Roll{}}
		g.prepare(r, func(text string) { talk.WriteString(text) })
		if (r.Canary != nil) != (x.now != "") || (r.Plan.Canary != "") != (x.now != "") {
			t.Errorf("%s: the gate counts those of %q, and asked is one: %t", name, r.Plan.Canary, r.Canary != nil)
		}
		if got := talk.String(); !strings.Contains(got, x.says) || (x.says == "" && got != "") {
			t.Errorf("%s: printed %q", name, got)
		}
	}
}
