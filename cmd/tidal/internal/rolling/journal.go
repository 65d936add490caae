package rolling

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
)

// rollJournal is the store of rolls. For a tidal cluster it is a *client.Client.
type rollJournal interface {
	roll.Journal
	Rolls(ctx context.Context) ([]api.Roll, error)
	Roll(ctx context.Context, id uint64) (api.Roll, error)
	Close()
}

// localJournal is a journal that knows whether the operator's process is running.
type localJournal interface {
	Holder() (alive bool, who string)
}

// holderNote returns a suffix for a message if the roll's operator is known to be gone.
func (w *Session) holderNote(r *api.Roll) string {
	f, ok := w.journal.(localJournal)
	if !ok || r.Status != api.RollRunning {
		return ""
	}
	if alive, who := f.Holder(); !alive {
		return "; its operator is gone: " + who
	}
	return ""
}

// livenessNote returns a clause to append to a message, which says whether the operator of roll r
// is alive. It returns "" if there is nothing to add.
func (w *Session) livenessNote(r *api.Roll) string {
	silent, _ := r.Alone()
	f, inFile := w.journal.(localJournal)
	switch {
	case inFile:
		if alive, who := f.Holder(); alive {
			return "; its operator is running: " + who
		}
	case r.Silent == nil:
		return "; the state of its operator is unknown: `tidal roll watch` shows it"
	case silent >= silenceThreshold:
		return "; its operator has been silent for " + silent.Round(time.Second).String()
	}
	return ""
}

// checkOperatorAlive returns an error if the roll has no operator that could pause it.
func (w *Session) checkOperatorAlive(r *api.Roll) error {
	silent, alone := r.Alone()
	if !alone {
		return nil
	}
	why := fmt.Sprintf("%s has been silent for %s, and pauses only if it returns", r.By, silent.Round(time.Second))
	if w.seesProcess() {
		why = fmt.Sprintf("the process of %s has ended", r.By)
	}
	return fault.WithHint(fault.WithCode(fault.Failed, fmt.Errorf("no operator is running to pause roll %d: %s", r.ID, why)),
		"`tidal roll resume` takes the roll over, `tidal roll abort` ends it")
}

// seesProcess reports whether the journal can tell directly if the operator's process is running. A
// journal in a local file can, whereas the others see only heartbeats.
func (w *Session) seesProcess() bool {
	_, ok := w.journal.(localJournal)
	return ok
}

// operatorGoneText returns the message for a roll whose operator is gone.
func (w *Session) operatorGoneText(r *api.Roll) string {
	if w.seesProcess() {
		return fmt.Sprintf("the process of %s has ended: `tidal roll resume` continues the roll", r.By)
	}
	silent, _ := r.Alone()
	return fmt.Sprintf("%s has been silent for %s: `tidal roll resume` continues the roll", r.By, silent.Round(time.Second))
}

// noteOperator reports whether the operator of roll r is gone. The parameter was is the result of
// the previous call. If the result has changed, noteOperator prints a message.
func (w *Session) noteOperator(r *api.Roll, was bool) bool {
	_, alone := r.Alone()
	switch {
	case alone && !was:
		w.app.Notef("%s", w.operatorGoneText(r))
	case was && !alone:
		w.app.Notef("%s is active again", r.By)
	}
	return alone
}
