package roll

import (
	"strings"

	"tidal/roll/checkname"
)

// newRollHint is the way on for a roll whose plan no longer fits the cluster. Not even a dry run works beside an open roll.
const newRollHint = "end the roll with `tidal roll abort`, and start a new one"

// newPlanHint tells the operator how to replace this roll by one with a new plan.
func (p *Plan) newPlanHint() string {
	if p.Options.goesBack() {
		return "repeat `tidal roll rollback`, which ends this rollback and makes a new plan"
	}
	return newRollHint
}

// hintAfterBlock returns the way on for a roll that a check has paused. A resumed roll keeps its plan and its flags,
// so advice such as "accept it with --allow-unavailable" needs a new roll.
func (p *Plan) hintAfterBlock(check Check) string {
	// The name of a neighbour's check begins with that of its cluster, as in "etcd/members".
	if strings.HasSuffix(check.Name, checkname.Members) {
		return "the plan is for other nodes, so " + p.newPlanHint()
	}

	hint := check.Hint + "; then `tidal roll resume`"
	advisesAnotherRoll := strings.Contains(check.Hint, "with --") || strings.Contains(check.Hint, "roll it first")
	if advisesAnotherRoll {
		hint += ". For other flags or another order, " + p.newPlanHint()
	}
	return hint
}
