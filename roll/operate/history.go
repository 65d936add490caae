package operate

import (
	"cmp"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/roll"
)

// Purpose describes why a roll was made. It is derived from the options in the roll's plan.
type Purpose struct {
	// What is "restart", "certificates", "upgrade" or "rollback". It is empty if the plan cannot be
	// read.
	What string `json:"what,omitempty"`
	To   string `json:"to,omitempty"` // the wanted version, or the start of the binary's SHA-256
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
	leftOut := func(n roll.Planned) bool {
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
