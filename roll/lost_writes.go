package roll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/roll/canary"
	"tidal/roll/systems"
)

const (
	// lostWritesPatience is the time for which a finished roll tries to look for the canary's writes. A
	// new primary may need some seconds until it can answer that question.
	lostWritesPatience = 30 * time.Second
)

// canaryRecord is the journal's record of the search for lost writes.
type canaryRecord struct {
	// Serial rises with each record, so that a resumed roll finds the newest one among the nodes.
	Serial uint64 `json:"serial"`
	// Saved is the result of Canary.Save.
	Saved json.RawMessage `json:"saved,omitempty"`
	// Forgotten is the reason why some writes of earlier runs can never be searched for.
	Forgotten string `json:"forgotten,omitempty"`
	// HasPaused is set if a run has paused only because its search failed, and IsAccepted once the operator has
	// accepted that.
	HasPaused  bool `json:"has_paused,omitempty"`
	IsAccepted bool `json:"is_accepted,omitempty"`
}

// adoptEarlierRuns takes over the newest record of the earlier runs. It must be called before any other method.
func (w *canaryWatch) adoptEarlierRuns(acceptsFailedSearch bool) {
	record := w.records.earlierCanary
	record.IsAccepted = record.IsAccepted || (acceptsFailedSearch && record.HasPaused)
	record.HasPaused = false

	hasUnsearchedWrites := strings.Contains(w.earlierCanaryReport().Unknown, canary.SearchFailedNote)
	if hasUnsearchedWrites && record.Saved == nil {
		record.Forgotten = "the search of an earlier run has failed, and that run has not saved what it wrote"
	}
	w.mu.record = record
}

// earlierCanaryReport returns the canary's results in the earlier runs, which may be empty.
func (w *canaryWatch) earlierCanaryReport() *canary.Report {
	if w.earlierReport == nil || w.earlierReport.Canary == nil {
		return &canary.Report{}
	}
	return w.earlierReport.Canary
}

// begin tells the canary what the earlier runs have written, and which nodes to avoid.
func (w *canaryWatch) begin() {
	if w.canary.Begin == nil {
		return
	}

	var away []string
	for _, planned := range w.plan.Nodes {
		if !planned.Ready {
			away = append(away, planned.Node)
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.canary.Begin(w.mu.record.Saved, away); err != nil {
		w.mu.record.Forgotten = clip.Fit("what an earlier run has saved does not fit this canary: "+err.Error(), canary.TextBytes)
	}
	w.mu.hasBegun = true
}

// nextRecord returns the record for the next write to the journal. It is zero if no search was ever promised.
func (w *canaryWatch) nextRecord() canaryRecord {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.mu.hasBegun {
		w.mu.record.Saved = w.canary.Save()
	}
	if w.canary != nil && w.canary.LostWrites != nil {
		w.mu.record.Serial++
	}
	return w.mu.record
}

// checkNoWriteIsLostYet keeps a roll from stopping another node once a write is known to be lost, because that node
// may have its last copy. A node in hand may be down, and is still brought back. A search that fails proves no loss, and
// the end of the run repeats it.
func (w *canaryWatch) checkNoWriteIsLostYet(ctx context.Context, nextNode string) error {
	canSearch := w.canary != nil && w.canary.LostWrites != nil
	hasStoppedNodes := len(w.records.stoppedNodes()) > 0
	isInHand := w.records.entryOf(nextNode).state.stopped()
	if !canSearch || !hasStoppedNodes || isInHand || w.isLossAccepted() {
		return nil
	}

	lost := w.earlierCanaryReport().LostWrites
	if lost == 0 {
		lost, _ = w.canary.LostWrites(ctx)
	}
	if lost == 0 {
		return nil
	}
	return lossError(lost, nil)
}

// isLossAccepted reports whether the canary's writes may lie in what the operator has agreed to erase. The report still
// counts them. What a roll of Patroni can erase, such as an unlogged table or a slot, never holds the canary's rows.
func (w *canaryWatch) isLossAccepted() bool {
	return len(WithoutDisposable(w.plan.Losses)) > 0 && w.plan.Profile != systems.Patroni
}

// checkWritesSurvived asks the canary whether the cluster still has every write that it has acknowledged.
// It returns workErr, which is the result of the run so far, unless the answer changes that result.
//
// A loss fails every later run of the roll too, so that no resume ends with "done".
func (w *canaryWatch) checkWritesSurvived(ctx context.Context, workErr error) error {
	runIsOver := ctx.Err() != nil || errors.Is(workErr, ErrTaken)
	if w.canary.LostWrites == nil || runIsOver {
		return workErr
	}

	// A roll that pauses looks only once, because its cluster may be down.
	patience := min(lostWritesPatience, w.plan.Options.Stall)
	if workErr != nil {
		patience = 0
	}
	lost, searchErr := w.searchAllRuns(ctx, patience)

	w.mu.Lock()
	w.mu.record.HasPaused = searchErr != nil && workErr == nil && !w.mu.record.IsAccepted
	pausesForSearch := w.mu.record.HasPaused
	w.mu.Unlock()

	// If this write fails, the next run goes by the record of the last step, and still searches for most writes.
	if workErr != nil || pausesForSearch {
		_ = w.saveRecord(ctx)
	}

	switch {
	case lost > 0 && !w.isLossAccepted() && !errors.Is(workErr, ErrAborted):
		return lossError(lost, workErr)
	case pausesForSearch:
		return &TroubleError{
			Why: "it is unknown whether the cluster still has the writes that it has acknowledged to the canary: " + searchErr.Error(),
			Hint: "`tidal roll resume` searches again. If that cannot succeed, check the cluster's data yourself, " +
				"and end the roll with `tidal roll resume --accept-loss`",
		}
	}
	return workErr
}

// searchAllRuns returns the writes that were lost in all runs of the roll. It fails if that is unknown for any write.
func (w *canaryWatch) searchAllRuns(ctx context.Context, patience time.Duration) (uint64, error) {
	w.mu.Lock()
	forgotten := w.mu.record.Forgotten
	coversEarlierRuns := w.mu.hasBegun && w.records.earlierCanary.Saved != nil && forgotten == ""
	w.mu.Unlock()

	earlier := w.earlierCanaryReport()
	var countedEarlier uint64
	if coversEarlierRuns {
		countedEarlier = earlier.LostWrites
		earlier.Unknown, _, _ = strings.Cut(earlier.Unknown, canary.SearchFailedNote)
		earlier.Unknown = strings.TrimSuffix(earlier.Unknown, "; ")
	}

	lostSince, err := w.canary.CountLostWrites(ctx, patience, countedEarlier)
	if err == nil && forgotten != "" {
		err = errors.New(forgotten)
	}
	return earlier.LostWrites + lostSince, err
}

func lossError(lost uint64, workErr error) error {
	trouble := &TroubleError{
		Why:  fmt.Sprintf("the cluster has lost %d of the writes that it had acknowledged to the canary, so clients have probably lost writes too", lost),
		Hint: "the former leader or its archived log may still have them; `tidal roll abort` ends the roll",

		isAboutLostWrites: true,
	}

	other, isTrouble := errors.AsType[*TroubleError](workErr)
	repeatsItself := isTrouble && other.isAboutLostWrites
	if workErr != nil && !repeatsItself {
		trouble.Why += "; also: " + workErr.Error()
	}
	return trouble
}
