package nats_test

// This file compares the outages and losses in the plan of a roll with the fragile streams of a NATS cluster.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// plannedHarm is an outage or a loss.
type plannedHarm struct {
	Subject string `json:"subject"`
}

// checkPlanNamesExactly demands that a plan names each stream that its roll would harm, and no other. It is free to
// list a loss among the outages too.
func (j *fragileJudge) checkPlanNamesExactly(t *testing.T, servers []*foreign.Service) error {
	t.Helper()

	args := []string{"roll", "--dry-run", "-o", "json"}
	for _, server := range servers {
		args = append(args, "--only", server.ID)
	}

	var plan struct {
		Outages []plannedHarm `json:"outages"`
		Losses  []plannedHarm `json:"losses"`
	}

	result := j.Operator.Run(t, rig.Binary(t), args...)
	if err := json.Unmarshal([]byte(result.Stdout), &plan); err != nil {
		t.Fatalf("tidal %q prints no plan: %v; %s", args, err, result)
	}

	harmed := j.streamNamesIn(slices.Concat(plan.Outages, plan.Losses))
	if wanted := sortedStreamNames(j.streamsHeldBy(servers...)); !slices.Equal(harmed, wanted) {
		return fmt.Errorf("%w: the plan for %q names %q instead of %q: %s", errWrongConsent, idsOfServers(servers), harmed, wanted, result)
	}

	erased := j.streamNamesIn(plan.Losses)
	if wanted := sortedStreamNames(j.streamsErasedBy(servers...)); !slices.Equal(erased, wanted) {
		return fmt.Errorf("%w: the plan for %q loses %q instead of %q: %s", errWrongConsent, idsOfServers(servers), erased, wanted, result)
	}

	return nil
}

// streamNamesIn returns the sorted names of the fragile streams in some harms. Any other subject is returned as it is.
func (j *fragileJudge) streamNamesIn(harms []plannedHarm) []string {
	var names []string
	for _, harm := range harms {
		name := harm.Subject
		for _, stream := range j.streams {
			if strings.Contains(harm.Subject, stream.name) {
				name = stream.name
			}
		}

		names = append(names, name)
	}
	slices.Sort(names)

	// A stream and its consumer may each have an entry.
	return slices.Compact(names)
}

func sortedStreamNames(streams []*fragileStream) []string {
	var names []string
	for _, stream := range streams {
		names = append(names, stream.name)
	}
	slices.Sort(names)

	return names
}
