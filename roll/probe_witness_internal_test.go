package roll

import (
	"context"
	"testing"

	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// resumeSingleNode resumes a roll of the node a, which answered "planned" for the plan and now gives the answer.
func resumeSingleNode(t *testing.T, probe string, entry journalEntry, answer string) *nodeRecords {
	t.Helper()
	plan := &plans.Plan{
		Profile:  "etcd",
		Nodes:    []plans.Planned{{Node: "a", Incarnation: "planned"}},
		Commands: []plans.PlannedCommand{{Node: "a", What: "incarnation", Command: probe}},
	}
	records, err := loadNodeRecords(plan, nil)
	if err != nil {
		t.Fatal(err)
	}
	sourceOf := func(string) (map[string]string, string) { return nil, probe }
	records.sources = incarnationSources{sourceOf: sourceOf, plan: plan}
	records.set("a", entry)

	translator := journalTranslator{plan: plan, records: records}
	translator.record = func(_ context.Context, id string, state State, data nodeData, note string) error {
		records.set(id, journalEntry{state: state, note: note, data: data})
		return nil
	}
	translator.await = func(_ context.Context, _ waitOptions, look func(*clusterview.View) (bool, string, error)) error {
		_, _, lookErr := look(&clusterview.View{Nodes: []clusterview.Node{{ID: "a", Incarnation: answer}}})
		return lookErr
	}
	if err = translator.doubtProbeWithoutWitness(t.Context()); err != nil {
		t.Fatal(err)
	}
	return records
}

func TestNewAnswerOfASingleNodeProvesARestartOnlyWithABuiltInProbe(t *testing.T) {
	for probe, wantsUnproven := range map[string]bool{"./probe": true, "": false} {
		records := resumeSingleNode(t, probe, journalEntry{state: StateStop, data: nodeData{Before: "planned"}}, "other")
		if got := records.entryOf("a").data.RestartIsUnproven; got != wantsUnproven {
			t.Errorf("with the probe %q, RestartIsUnproven is %t", probe, got)
		}
	}
}

func TestNodeThatIsLeftRunningCountsAsRestartedOnlyIfThePlanHadAWitness(t *testing.T) {
	for answerAtResume, want := range map[string]reports.Action{"planned": reports.Restarted, "other": reports.LeftRunning} {
		records := resumeSingleNode(t, "./probe", journalEntry{state: StateCheck}, answerAtResume)
		data := nodeData{After: "other", LeftRunning: true, Source: records.sources.current("a")}
		records.set("a", journalEntry{state: StateDone, data: data})

		got := records.actionOn(&records.plan.Nodes[0])
		note := records.sources.leftRunningNote("a", data)
		if got != want || (note == notNeededNote) != (want == reports.LeftRunning) {
			t.Errorf("after the answer %q, the action is %v and the note is %q", answerAtResume, got, note)
		}
	}
}
