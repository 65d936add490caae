package rolling

import (
	"fmt"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
	"tidal/roll/generic"
)

// tidalService implements roll.Service for the unit that tidal's package installs.
type tidalService struct{ *roll.Exec }

func (tidalService) Unit(string) string { return "tidal" }

// recipeService implements roll.Service with the command restart of a recipe.
type recipeService struct {
	*generic.Cluster

	target shell.Target
}

// Unit returns "" for a recipe of release 0.5.0 whose restart is the name of a preset, and so no command.
func (s recipeService) Unit(node string) string {
	if restart, _ := s.target.Restart.(string); restart == roll.PresetPatch || restart == roll.PresetReboot {
		return ""
	}
	return s.Config.Value(node, "unit")
}

// printOutcomes says what a roll with reboots has done to each node, and which packages it has upgraded.
func (w *Session) printOutcomes(report *roll.Report) {
	hasUpgradedTidal := false
	for i := range report.Outcomes {
		outcome := &report.Outcomes[i]
		text := "node " + outcome.Node + " was " + string(outcome.Action)
		if outcome.Replaced != "" {
			text += ", because " + outcome.Replaced + " was replaced"
		}
		w.app.Notef("%s%s", text, packagesText(outcome))

		if outcome.StillReplaced != "" {
			w.app.Notef("warning: node %s still runs the former %s; its restart may have left a process of its unit running", outcome.Node, outcome.StillReplaced)
		}
		if outcome.ReplacedUnknown != "" {
			w.app.Notef("warning: it is unknown whether node %s still runs replaced files: %s", outcome.Node, outcome.ReplacedUnknown)
		}
		hasUpgradedTidal = hasUpgradedTidal || slices.ContainsFunc(outcome.Packages, func(name string) bool { return strings.HasPrefix(name, "tidal ") })
	}

	if hasUpgradedTidal {
		w.app.Notef("note: a node that tidal's package runs keeps its own copy of the binary, until `tidal roll --binary /usr/bin/tidal` upgrades it")
	}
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
