package monitor

import (
	"strings"
	"testing"

	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

func TestLinesForUnlistedMembersCompleteTheRecipe(t *testing.T) {
	text := `version = 1
[clusters.cache]
kind = "generic"
profile = "valkey"
restart = "restart {unit}"
[clusters.cache.nodes]
a = { host = "10.0.0.1", unit = "first" }
`
	read := func() contexts.Target {
		file, err := contexts.ParseContexts([]byte(text))
		if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		return contexts.Target{Name: "cache", ClusterContext: file.Clusters["cache"]}
	}

	report := Report{target: read()}
	report.Nodes = []probed.Node{{Node: "a", State: probed.Serving}}
	report.Unlisted = []probed.Member{{Name: "DB.2", Host: "10.0.0.2", Port: "7000"}, {Name: "a", Host: "10.0.0.3"}, {}}
	report.addFindings()
	if !report.Degraded {
		t.Errorf("a stale recipe does not degrade the cluster: %+v", report.Findings)
	}
	for _, finding := range report.Findings {
		_, line, _ := strings.Cut(finding.Text, "under [clusters.cache.nodes] in the operator's file: ")
		text += line + "\n"
	}

	completed := read()
	config, err := recipe.Read("cache", &completed.Settings)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	if len(completed.Nodes) != 4 || config.Value("db-2", "port") != "7000" {
		t.Errorf("the recipe has become\n%s", text)
	}
}
