package roll

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"tidal/node/api"
)

// A wait is first recorded in the journal after publishAfter, and then at intervals of publishEvery.
const (
	publishAfter = time.Second // shorter waits are not recorded
	publishEvery = 2 * time.Second
)

// journalChange builds the journal's record of a node. For a tidal cluster, the record includes the
// roll's request counts so far, and what the roll is waiting for. A generic cluster counts no
// requests, so its records have neither.
func (r *Runner) journalChange(node string, e journalEntry, waiting string) (api.RollChange, error) {
	record := struct {
		nodeData

		Progress *api.RollProgress `json:"progress,omitempty"`
	}{nodeData: e.data}
	if r.Plan.traits().countsRequests {
		sum := r.counter.report(r.Roll.ID, r.Plan)
		r.earlier.addTo(sum)
		record.Progress = &api.RollProgress{
			At:        time.Now().UTC(),
			Waiting:   journalText(waiting, api.MaxRollText),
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
	return api.RollChange{Epoch: r.Roll.Epoch, Node: node, State: string(e.state), Note: e.note, Data: data}, nil
}

// publish writes the status of the wait w to the journal, if the time p.publishAt has come. It does
// not change the node's state. The status is only for people who watch the roll, so if the write
// fails, the wait goes on and publishes nothing more.
func (r *Runner) publish(ctx context.Context, w waitOptions, p *stallDetector) {
	if p.publishAt.IsZero() || time.Now().Before(p.publishAt) || !r.Plan.traits().countsRequests {
		return
	}
	p.publishAt = time.Time{}
	r.mu.Lock()
	e, begun := r.mu.entries[w.node]
	r.mu.Unlock()
	if !begun {
		return
	}
	if c, err := r.journalChange(w.node, e, w.what+": "+p.status); err == nil && r.recordOnce(ctx, c) == nil {
		p.publishAt = time.Now().Add(publishEvery)
	}
}
