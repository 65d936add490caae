package operate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// Journal is the store of rolls. For a tidal cluster it is a *client.Client.
type Journal interface {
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
	f, ok := w.Journal.(localJournal)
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
	f, inFile := w.Journal.(localJournal)
	switch {
	case inFile:
		if alive, who := f.Holder(); alive {
			return "; its operator is running: " + who
		}
	case r.Silent == nil:
		return "; the state of its operator is unknown: `tidal roll watch` shows it"
	case silent >= SilenceThreshold:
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
	if w.SeesProcess() {
		why = fmt.Sprintf("the process of %s has ended", r.By)
	}
	return fault.WithHint(fault.WithCode(fault.Failed, fmt.Errorf("no operator is running to pause roll %d: %s", r.ID, why)),
		"`tidal roll resume` takes the roll over, `tidal roll abort` ends it")
}

// SeesProcess reports whether the journal can tell directly if the operator's process is running. A
// journal in a local file can, whereas the others see only heartbeats.
func (w *Session) SeesProcess() bool {
	_, ok := w.Journal.(localJournal)
	return ok
}

// SilenceThreshold is the time for which a roll's operator must have been silent before the output
// mentions it. An operator sends a heartbeat every 2 s.
const SilenceThreshold = 5 * time.Second

// ReconcileReport replaces r.Report with the result of reports.Of, so that a resumed roll does
// not show the report of its last pause.
func ReconcileReport(r *api.Roll) error {
	report, err := reports.Of(r)
	if err != nil {
		return err
	}
	r.Report = nil
	if report != nil {
		r.Report, err = json.Marshal(report)
	}
	return err
}

// PlanOf decodes the plan of a roll.
func PlanOf(r *api.Roll) (*plans.Plan, error) {
	p := &plans.Plan{}
	if err := json.Unmarshal(r.Plan, p); err != nil {
		return nil, fmt.Errorf("the plan of roll %d cannot be read: %w", r.ID, err)
	}
	return p, nil
}

// lastReport returns the report that was stored when roll r last paused or ended. Unlike
// reports.Of, it does so even if the roll is running again. If there is no report, it returns an
// empty one with a caveat that nothing was counted.
func lastReport(r *api.Roll) *reports.Report {
	report := &reports.Report{}
	if json.Unmarshal(r.Report, report) != nil {
		return &reports.Report{
			Event:   "report",
			Roll:    r.ID,
			Nodes:   []reports.NodeReport{},
			Caveats: []string{"nothing was counted: the operator left no report"},
		}
	}
	return report
}

// lockError attaches the exit code and hint to an error about the roll's lock.
func lockError(err error) error {
	if api.CodeOf(err) == api.CodeRollLocked {
		return fault.WithHint(fault.WithCode(fault.Locked, err), "`tidal roll status` shows its progress, `tidal status` shows how to go on if it stands still, and `tidal roll abort` ends it")
	}
	if api.CodeOf(err) == api.CodeStaleEpoch {
		return fault.WithCode(fault.Locked, err)
	}
	if api.CodeOf(err) == api.CodeConflict { // the roll has just ended
		return fault.WithCode(fault.Failed, err)
	}
	return err
}

// Purpose describes why a roll was made. It is derived from the options in the roll's plan.
type Purpose struct {
	// What is "restart", "switchover", "certificates", "upgrade" or "rollback". It is empty if the plan cannot be
	// read.
	What string `json:"what,omitempty"`
	To   string `json:"to,omitempty"` // the successor, the wanted version, or the start of the binary's SHA-256
	// RolledBackBy is the id of the rollback that has undone this upgrade on all its nodes, or 0.
	RolledBackBy uint64 `json:"rolled_back_by,omitempty"`
}

// PurposeOf returns the purpose of a roll. history lists other rolls with their plans, and is
// searched for a rollback that has undone this one.
func PurposeOf(r *api.Roll, history ...api.Roll) Purpose {
	p, err := PlanOf(r)
	if err != nil {
		return Purpose{}
	}
	o := &p.Options
	to := cmp.Or(o.Version, fmt.Sprintf("%.12s", o.Binary))
	switch {
	case o.Switchover != nil:
		return Purpose{What: "switchover", To: o.Switchover.To}
	case o.Back:
		return Purpose{What: "rollback", To: to}
	case to != "":
		return Purpose{What: "upgrade", To: to, RolledBackBy: rolledBackBy(upgrade{p, r.ID, r.Nodes}, history)}
	case o.Certificates != "":
		return Purpose{What: "certificates"}
	}
	return Purpose{What: "restart"}
}

// rolledBackBy returns the id of the finished rollback that has undone an upgrade on all its nodes,
// or 0 if there is none.
func rolledBackBy(undone upgrade, history []api.Roll) uint64 {
	leftOut := func(n plans.Planned) bool {
		mayRunIt := n.Binary == undone.Options.Binary || n.Binary == ""
		return n.Skip != "" && mayRunIt && slices.Contains(undone.Rolled(), n.Node)
	}
	for i := range history {
		r := &history[i]
		p, err := PlanOf(r)
		isFinishedRollback := err == nil && r.Status == api.RollDone && p.Options.Undoes == undone.id
		if isFinishedRollback && !slices.ContainsFunc(p.Nodes, leftOut) {
			return r.ID
		}
	}
	return 0
}

// String returns the purpose as the history shows it.
func (p Purpose) String() string {
	if p.To == "" {
		return phrase.OrDash(p.What)
	}
	if p.RolledBackBy != 0 {
		return p.What + " to " + p.To + ", rolled back"
	}
	return p.What + " to " + p.To
}
