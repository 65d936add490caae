package roll

import (
	"cmp"
	"context"
	"fmt"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// purpose is what a roll was for, by the options in its plan.
type purpose struct {
	What string `json:"what,omitempty"` // restart, upgrade or rollback; absent if the plan cannot be read
	To   string `json:"to,omitempty"`   // the wanted version, or the start of the binary's SHA-256
}

func purposeOf(r *api.Roll) purpose {
	p, err := planOf(r)
	if err != nil {
		return purpose{}
	}
	o := &p.Options
	to := cmp.Or(o.Version, fmt.Sprintf("%.12s", o.Binary))
	switch {
	case o.Back:
		return purpose{"rollback", to}
	case to != "":
		return purpose{"upgrade", to}
	}
	return purpose{What: "restart"}
}

func (p purpose) String() string {
	if p.To == "" {
		return shell.OrDash(p.What)
	}
	return p.What + " to " + p.To
}

// historyEntry is a roll in the JSON of `roll history`.
type historyEntry struct {
	api.Roll
	purpose
}

// printHistory prints a list of rolls, for which it reads their plans.
func (w *session) printHistory(ctx context.Context, list []api.Roll) error {
	entries := make([]historyEntry, len(list))
	for i := range list {
		whole, err := w.journal.Roll(ctx, list[i].ID)
		if err != nil && api.CodeOf(err) != api.CodeRollNotFound { // a new roll may have pushed it out
			return fmt.Errorf("read roll %d: %w", list[i].ID, err)
		}
		entries[i], list[i].Plan = historyEntry{list[i], purposeOf(&whole)}, whole.Plan
	}
	if w.format == shell.FormatJSON {
		return w.app.WriteJSON(map[string][]historyEntry{"rolls": entries})
	}
	return w.printRolls(list)
}
