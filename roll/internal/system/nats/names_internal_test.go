package nats

import (
	"testing"

	"tidal/roll/internal/system/systemtest"
)

func TestNamesThatAServerMakesUpAreNoChange(t *testing.T) {
	const (
		generatedBefore = `"server_id": "NOLD", "server_name": "NOLD", "cluster": {"name": "4fKq0ZsT8bW1cXy7LmNp2A"}`
		generatedAfter  = `"server_id": "NNEW", "server_name": "NNEW", "cluster": {"name": "zH3vB9dQe5RuT6aYj0Kw1c"}`
		configured      = `"server_id": "NOLD", "server_name": "a", "cluster": {"name": "east"}`
	)
	for before, changes := range map[string]string{generatedBefore: "", configured: "cluster.name; server_name"} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		answerWith := func(fields string) { recording.Edit(t, varzOfA, `(?s)^.*$`, "{"+fields+"}") }

		answerWith(before)
		restart := func() { answerWith(generatedAfter) }
		systemtest.Match(t, before, systemtest.Changes(t, replay(recording), "a", restart), changes)
	}
}

func TestGeneratedClusterNameLeavesTheAnswerToTheRoutes(t *testing.T) {
	const varzOfB = `\.2:\d+/varz`
	var (
		isGenerated       = answerEdit{varzOfB, `"name": "x"`, `"name": "4fKq0ZsT8bW1cXy7LmNp2A"`}
		isConfigured      = answerEdit{varzOfB, `"name": "x"`, `"name": "west"`}
		hasNoCluster      = answerEdit{varzOfA, `"name": "x"`, `"name": ""`}
		hasGateway        = answerEdit{varzOfB, `"gateway": {}`, `"gateway": {"name": "4fKq0ZsT8bW1cXy7LmNp2A"}`}
		isUnknownToOthers = answerEdit{`\.[13]:\d+/routez`, `"remote_id": "`, `"remote_id": "x`}
		hasNoRoutes       = answerEdit{`\.2:\d+/routez`, `"remote_id": "`, `"remote_id": "x`}
	)
	for want, edits := range map[string][]answerEdit{
		"yes":                     {isGenerated},
		"no: b has no route to c": {isGenerated, hasNoRoutes},
		"no: a is in the cluster x, and b is in the cluster 4fK.*": {isGenerated, hasNoRoutes, isUnknownToOthers},
		"no: a is in no cluster, and b is in the cluster 4f.*":     {isGenerated, hasNoCluster},
		"no: a is in the cluster x, and b is in the cluster 4f.*":  {isGenerated, hasGateway},
		"no: a is in the cluster x, and b is in the cluster west":  {isConfigured},
	} {
		recording := systemtest.Load(t, "2.15.2/healthy")
		for _, edit := range edits {
			recording.Edit(t, edit.queries, edit.pattern, edit.replacement)
		}

		systemtest.Match(t, want, systemtest.Verdict(t, replay(recording), stopOf("a")), want)
	}
}
