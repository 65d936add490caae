package systemtest

import (
	"maps"
	"slices"
	"testing"

	"tidal/roll/internal/system"
)

// FuzzAnswers replaces one answer of a recording with any bytes. The profile must not panic, because a
// roll would then leave its node drained.
func FuzzAnswers(f *testing.F, name string, replay func(*Recording) system.Cluster) {
	f.Helper()
	answers := Load(f, name).Answers
	queries := slices.Sorted(maps.Keys(answers))
	for index, query := range queries {
		f.Add(uint(index), []byte(answers[query].Value))
		f.Add(uint(index), []byte("{}"))
	}

	f.Fuzz(func(t *testing.T, index uint, value []byte) {
		recording := Load(t, name)
		recording.Answers[queries[index%uint(len(queries))]] = Answer{Value: value}
		for _, node := range recording.Nodes {
			Condition(t, replay(recording), node.ID)
			Verdict(t, replay(recording), system.Question{Nodes: []string{node.ID}})
		}
	})
}
