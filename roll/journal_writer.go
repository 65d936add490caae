package roll

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/roll/handover"
)

// A wait is first recorded in the journal after publishAfter, and then at intervals of publishEvery.
const (
	publishAfter = time.Second // shorter waits are not recorded
	publishEvery = 2 * time.Second
)

// journalWriter writes the records of nodes to the journal, together with the progress of the roll.
type journalWriter struct {
	journal Journal
	plan    *Plan
	hold    Hold
	records *nodeRecords
	counter *requestCounter
	earlier *earlierRuns

	comparison  *comparison
	canaryWatch *canaryWatch
	handovers   *handovers
}

// storedNodeData is all that the journal has about a node, besides its state.
type storedNodeData struct {
	nodeData

	Comparison comparisonRecord `json:"comparison,omitzero"`
	Handover   handover.Record  `json:"handover,omitzero"`
	// Canary concerns the whole roll. It is stored here because a run that is killed leaves no report.
	Canary   canaryRecord      `json:"canary,omitzero"`
	Progress *api.RollProgress `json:"progress,omitempty"`
}

// changeFor builds the journal's record of a node. For a tidal cluster, the record includes the
// roll's request counts so far, and what the roll is waiting for. A generic cluster counts no
// requests, so its records have neither.
func (j *journalWriter) changeFor(node string, e journalEntry, waiting string) (api.RollChange, error) {
	record := storedNodeData{nodeData: e.data, Comparison: j.comparison.stateOf(node).record, Canary: j.canaryWatch.nextRecord()}
	record.Handover = j.handovers.recordOf(node)
	if j.plan.traits().countsRequests {
		sum := j.counter.report(j.hold.Roll, j.plan)
		j.earlier.addTo(sum)
		record.Progress = &api.RollProgress{
			At:        time.Now().UTC(),
			Waiting:   clip.Fit(waiting, api.MaxRollText),
			Requests:  sum.Requests,
			Refused:   sum.Refused,
			P99Before: sum.P99Before,
			P99During: sum.P99During,
		}
	}
	data, err := json.Marshal(record)
	if err != nil {
		return api.RollChange{}, fmt.Errorf("write the journal: %w", err)
	}
	return api.RollChange{Epoch: j.hold.Epoch, Node: node, State: string(e.state), Note: e.note, Data: data}, nil
}

// publish writes the status of the wait w to the journal, if the time p.publishAt has come. It does
// not change the node's state. The status is only for people who watch the roll, so if the write
// fails, the wait goes on and publishes nothing more.
func (j *journalWriter) publish(ctx context.Context, w waitOptions, p *stallDetector) {
	isDue := !p.publishAt.IsZero() && !time.Now().Before(p.publishAt)
	if !isDue || !j.plan.traits().countsRequests {
		return
	}
	p.publishAt = time.Time{}
	e, begun := j.records.lookUp(w.node)
	if !begun {
		return
	}
	c, err := j.changeFor(w.node, e, w.what+": "+p.status)
	if err != nil {
		return
	}
	if err = j.writeOnce(ctx, c); err == nil {
		p.publishAt = time.Now().Add(publishEvery)
	}
}

// refresh writes the present state of a node again, with what the comparison and the canary have learnt since.
func (j *journalWriter) refresh(ctx context.Context, node string) error {
	change, err := j.changeFor(node, j.records.entryOf(node), "")
	if err != nil {
		return err
	}
	return j.writeOnce(ctx, change)
}

// refreshAnyNode is refresh for the sake of the canary. It does nothing if the roll has begun no node.
func (j *journalWriter) refreshAnyNode(ctx context.Context) error {
	for _, node := range j.plan.Rolled() {
		if _, isBegun := j.records.lookUp(node); isBegun {
			return j.refresh(ctx, node)
		}
	}
	return nil
}

// writeOnce makes one attempt to write c to the journal. Its timeout is short, so that if the
// request has reached a frozen node, there is time to try another.
func (j *journalWriter) writeOnce(ctx context.Context, c api.RollChange) error {
	ctx, cancel := context.WithTimeout(ctx, min(j.plan.Options.Stall, time.Minute)/recordAttempts)
	defer cancel()
	_, err := j.journal.ChangeRoll(ctx, api.RollNote, j.hold.Roll, c)
	return err
}
