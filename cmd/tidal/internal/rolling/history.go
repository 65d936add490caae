package rolling

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/roll"
)

// purpose describes why a roll was made. It is derived from the options in the roll's plan.
type purpose struct {
	// What is "restart", "certificates", "upgrade" or "rollback". It is empty if the plan cannot be
	// read.
	What string `json:"what,omitempty"`
	To   string `json:"to,omitempty"` // the wanted version, or the start of the binary's SHA-256
	// RolledBackBy is the id of the rollback that has undone this upgrade on all its nodes, or 0.
	RolledBackBy uint64 `json:"rolled_back_by,omitempty"`
}

// purposeOf returns the purpose of a roll. history lists other rolls with their plans, and is
// searched for a rollback that has undone this one.
func purposeOf(r *api.Roll, history ...api.Roll) purpose {
	p, err := planOf(r)
	if err != nil {
		return purpose{}
	}
	o := &p.Options
	to := cmp.Or(o.Version, fmt.Sprintf("%.12s", o.Binary))
	switch {
	case o.Back:
		return purpose{What: "rollback", To: to}
	case to != "":
		return purpose{What: "upgrade", To: to, RolledBackBy: rolledBackBy(upgrade{p, r.ID, r.Nodes}, history)}
	case o.Certificates != "":
		return purpose{What: "certificates"}
	}
	return purpose{What: "restart"}
}

// rolledBackBy returns the id of the finished rollback that has undone an upgrade on all its nodes,
// or 0 if there is none.
func rolledBackBy(undone upgrade, history []api.Roll) uint64 {
	leftOut := func(n roll.Planned) bool {
		mayRunIt := n.Binary == undone.Options.Binary || n.Binary == ""
		return n.Skip != "" && mayRunIt && slices.Contains(undone.Rolled(), n.Node)
	}
	for i := range history {
		r := &history[i]
		p, err := planOf(r)
		isFinishedRollback := err == nil && r.Status == api.RollDone && p.Options.Undoes == undone.id
		if isFinishedRollback && !slices.ContainsFunc(p.Nodes, leftOut) {
			return r.ID
		}
	}
	return 0
}

func (p purpose) String() string {
	if p.To == "" {
		return phrase.OrDash(p.What)
	}
	if p.RolledBackBy != 0 {
		return p.What + " to " + p.To + ", rolled back"
	}
	return p.What + " to " + p.To
}

// historyEntry is a roll in the JSON of `roll history`.
type historyEntry struct {
	api.Roll
	purpose
}

// printHistory prints the rolls in list. It reads each roll's plan from the journal, to show the
// roll's purpose.
func (w *Session) printHistory(ctx context.Context, list []api.Roll) error {
	entries := make([]historyEntry, len(list))
	for i := range list {
		whole, err := w.journal.Roll(ctx, list[i].ID)
		// A new roll may have pushed this one out of the history since it was listed.
		if err != nil && api.CodeOf(err) != api.CodeRollNotFound {
			return fmt.Errorf("read roll %d: %w", list[i].ID, err)
		}
		// The list begins with the newest roll, so list[:i] holds the rolls that could have undone
		// this one.
		entries[i] = historyEntry{list[i], purposeOf(&whole, list[:i]...)}
		list[i].Plan = whole.Plan
	}
	if w.printsJSON() {
		return w.app.WriteJSON(map[string][]historyEntry{"rolls": entries})
	}
	return w.printRolls(list)
}
