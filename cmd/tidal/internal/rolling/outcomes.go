package rolling

import (
	"fmt"
	"slices"
	"strings"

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

// printOutcomes says what a roll with reboots has done to each node, and which packages it has upgraded.
func (w *Session) printOutcomes(report *roll.Report) {
	hasUpgradedTidal := false
	for i := range report.Outcomes {
		outcome := &report.Outcomes[i]
		w.app.Notef("node %s was %s%s", outcome.Node, actionOnNodeText(outcome), packagesText(outcome))

		if outcome.StillReplaced != "" {
			w.app.Notef("warning: node %s still runs the former %s; its restart may have left a process of its unit running", outcome.Node, outcome.StillReplaced)
		}
		if len(outcome.OtherServices) > 0 {
			w.app.Notef("warning: on the machine of node %s, these other services still run replaced files, until you restart them: %s",
				outcome.Node, strings.Join(outcome.OtherServices, ", "))
		}
		hasUpgradedTidal = hasUpgradedTidal || slices.ContainsFunc(outcome.Packages, func(name string) bool { return strings.HasPrefix(name, "tidal ") })
	}

	if hasUpgradedTidal {
		w.app.Notef("note: a node that tidal's package runs keeps its own copy of the binary, until `tidal roll --binary /usr/bin/tidal` upgrades it")
	}
}

// actionOnNodeText continues the sentence "node a was".
func actionOnNodeText(outcome *roll.Outcome) string {
	byRoll := string(outcome.Action)
	if outcome.Replaced != "" {
		byRoll += ", because " + outcome.Replaced + " was replaced"
	}

	rollHasStoppedIt := outcome.Action == roll.Rebooted || outcome.Replaced != ""
	switch {
	case outcome.RestartedBy == "":
		return byRoll
	case rollHasStoppedIt:
		return "restarted by " + outcome.RestartedBy + ", and then " + byRoll
	}
	return "restarted by " + outcome.RestartedBy
}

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

func packagesText(outcome *roll.Outcome) string {
	names := slices.Clone(outcome.Packages)
	if outcome.MorePackages > 0 {
		names = append(names, fmt.Sprintf("%d more", outcome.MorePackages))
	}

	switch {
	case outcome.PackagesUnknown != "":
		return "; its upgraded packages are unknown: " + outcome.PackagesUnknown
	case len(names) == 0:
		return ""
	}
	return "; upgraded on its machine: " + strings.Join(names, ", ")
}
