package operate

import (
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/recipe"
)

// tidalService implements roll.Service for the unit that tidal's package installs.
type tidalService struct{ *roll.Exec }

func (tidalService) Unit(string) string { return "tidal" }

// recipeService implements roll.Service with the command restart of a recipe.
type recipeService struct{ *recipe.Cluster }

func (s recipeService) Unit(node string) string { return s.Config.Value(node, "unit") }

// checkChangeIsInEffect fails a finished roll that is known to have left a node without the change that it was to apply.
func checkChangeIsInEffect(p *roll.Plan, report *roll.Report) error {
	if err := checkNoneOutdated(p, report); err != nil || report == nil {
		return err
	}

	var names []string
	for i := range report.Outcomes {
		if report.Outcomes[i].StillReplaced != "" {
			names = append(names, report.Outcomes[i].Node)
		}
	}
	if len(names) == 0 {
		return checkPatchIsComplete(report)
	}

	err := fmt.Errorf("roll %d is done, but the patch is not in effect on %s", report.Roll, strings.Join(names, ", "))
	hint := "let the recipe's restart end all processes of the node's unit, or reboot those machines with --command reboot-ssh"
	return fault.WithHint(fault.WithCode(fault.Failed, err), hint)
}

// checkPatchIsComplete fails a finished roll that has left upgrades out or other services unpatched, or that cannot tell
// whether its patch is in effect.
func checkPatchIsComplete(report *roll.Report) error {
	var gaps []string
	hint := "let the roll's login run `sudo sh`, and give a recipe the value unit; then repeat the roll"
	for i := range report.Outcomes {
		outcome := &report.Outcomes[i]
		if len(outcome.OtherServices) > 0 {
			gaps = append(gaps, fmt.Sprintf("on the machine of node %s, the patch is not in effect for %s", outcome.Node, strings.Join(outcome.OtherServices, ", ")))
			hint = "restart those services when that is safe, or reboot their machines with --command reboot-ssh"
		}
		if outcome.KeptBack != "" {
			gaps = append(gaps, fmt.Sprintf("on the machine of node %s, apt keeps back the upgrades of %s", outcome.Node, outcome.KeptBack))
			hint = "`apt-get --simulate dist-upgrade` there shows what they need; install them, or put them on hold with `apt-mark hold`"
		}
		if outcome.ReplacedUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether node %s still runs replaced files: %s", outcome.Node, outcome.ReplacedUnknown))
		}
		if outcome.KeptBackUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether the machine of node %s keeps upgrades back: %s", outcome.Node, outcome.KeptBackUnknown))
		}
		if outcome.OtherServicesUnknown != "" {
			gaps = append(gaps, fmt.Sprintf("it is unknown whether other services beside node %s run replaced files: %s", outcome.Node, outcome.OtherServicesUnknown))
		}
	}
	if len(gaps) == 0 {
		return nil
	}

	err := fmt.Errorf("roll %d is done, but %s", report.Roll, strings.Join(gaps, "; "))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), hint)
}

// CheckEnded fails unless a roll that is no longer running is done, and its change is in effect. report may be nil.
func CheckEnded(r *api.Roll, report *roll.Report) error {
	switch r.Status {
	case api.RollPaused:
		return rollError(r.ID, &roll.TroubleError{Why: r.Why, Hint: HintOfPause(r)})
	case api.RollAborted:
		return fault.WithCode(fault.Aborted, fmt.Errorf("roll %d was aborted: %s", r.ID, r.Why))
	case api.RollDone:
		if p, unreadable := PlanOf(r); unreadable == nil {
			return checkChangeIsInEffect(p, report)
		}
	case api.RollRunning:
	}
	return nil
}

// HintOfPause says how to go on with a paused roll. The journal lacks that advice if an earlier release has paused it.
func HintOfPause(r *api.Roll) string {
	report := lastReport(r)

	switch {
	case report.FailedNode != "" && len(nodesOnTrial(r)) > 0:
		return "`tidal status` shows how to go on"
	case report.Hint != "":
		return report.Hint
	}
	return "continue with `tidal roll resume`, or end the roll with `tidal roll abort`"
}
