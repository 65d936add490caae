package store

import (
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/roll/clusterview"
)

func TestViewHasTheLagAndTheSnapshotThatANodeReports(t *testing.T) {
	table := api.Table{Name: "t", ID: 1, Replicas: []api.Replica{{Node: "a", Voter: true}, {Node: "b", Voter: true}, {Node: "silent", Voter: true}}}
	reports := map[string]map[api.TableID]api.LocalTable{
		"a": {1: {Applied: 30}},
		"b": {1: {Applied: 8, SnapshotBytes: 5000}},
	}

	got := tableOf(&table, catchUpTargets{1: 30}, reports).Lagging

	want := []clusterview.LaggingReplica{{Node: "b", MissingEntries: 22, SnapshotBytes: 5000}}
	if !slices.Equal(got, want) {
		t.Errorf("the lagging replicas are %+v, want %+v", got, want)
	}
}
