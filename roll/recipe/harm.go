package recipe

import (
	"fmt"
	"slices"

	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/internal/system"
)

// This file decides whether the operator has accepted the outages and the losses that a profile foresees.

// listHarms writes the outages and the losses of all answers into a plan.
func listHarms(p *roll.Plan, answers []stopAnswer) {
	isListed := map[string]bool{}
	for _, answer := range answers {
		if isListed[answer.node] || answer.err != nil {
			continue
		}
		// The answer about a node also covers those that stop with it.
		for _, other := range p.StopsWith(answer.node) {
			isListed[other] = true
		}
		p.Outages = append(p.Outages, harmsForPlan(p, answer.effects.Outages)...)
		p.Losses = append(p.Losses, harmsForPlan(p, answer.effects.Losses)...)
	}
	p.Outages = slices.Compact(p.Outages)
}

func harmsForPlan(p *roll.Plan, harms []system.Harm) []roll.Harm {
	var listed []roll.Harm
	for _, harm := range harms {
		listed = append(listed, roll.Harm{Subject: harm.Subject, Detail: harm.Detail, IsDisposable: harm.IsCoveredBy(p.Options.Disposable)})
	}
	return listed
}

// withoutDisposable leaves out the harms that concern only the named streams and tables.
func withoutDisposable(harms []system.Harm, disposable []string) []system.Harm {
	return slices.DeleteFunc(slices.Clone(harms), func(harm system.Harm) bool { return harm.IsCoveredBy(disposable) })
}

// unacceptedHarm returns a refusal, and the node that it concerns, if a stop would do harm that the operator
// has not accepted. A loss comes first, so that no hint recommends a flag and hides what would be erased.
func unacceptedHarm(p *roll.Plan, answers []stopAnswer) (node string, refusal error) {
	for _, answer := range answers {
		losses := withoutDisposable(answer.effects.Losses, p.Options.Disposable)
		if len(losses) > 0 && !p.Options.AllowDataLoss {
			flags := "--allow-data-loss"
			if len(answer.effects.Outages) > 0 && !p.Options.AllowUnavailable {
				flags += " --allow-unavailable"
			}
			return answer.node, refuseHarms(p, losses, "; or start the roll with "+flags+", which erases for good what its plan lists")
		}

		unlisted := slices.DeleteFunc(losses, func(loss system.Harm) bool { return p.ListsLoss(loss.Subject) })
		if len(unlisted) > 0 {
			return answer.node, refuseHarms(p, unlisted, "; --allow-data-loss covers only what the plan has listed, so this loss needs a new roll")
		}
	}

	for _, answer := range answers {
		outages := withoutDisposable(answer.effects.Outages, p.Options.Disposable)
		if len(outages) > 0 && !p.Options.AllowUnavailable {
			otherWay := "; or accept the outage with --allow-unavailable, which loses no data"
			if len(p.Losses) > 0 {
				otherWay = "; or add --allow-unavailable, and the roll then erases what its plan lists"
			}
			return answer.node, refuseHarms(p, outages, otherWay)
		}
	}
	return "", nil
}

// refuseHarms returns a refusal that names the first harm. Its hint is that harm's remedy, followed by otherWay, and by
// the narrower consent if there is one.
func refuseHarms(p *roll.Plan, harms []system.Harm, otherWay string) error {
	hint := harms[0].Remedy + otherWay

	names := harms[0].Names
	if at := slices.IndexFunc(names, func(name string) bool { return !slices.Contains(p.Options.Disposable, name) }); at >= 0 {
		hint += "; or give up only this one, with --disposable " + shelltext.Join([]string{shortened(names[at])})
	}
	return system.Refuse(firstHarmText(harms), hint)
}

// firstHarmText describes the first harm, and counts the others.
func firstHarmText(harms []system.Harm) string {
	text := shortened(harms[0].String())
	if len(harms) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(harms)-1)
	}
	return text
}

// worstHarmText describes the gravest effect of a stop that needs the operator's consent, or returns "".
func worstHarmText(effects *system.Effects, accepted Consent) string {
	losses := withoutDisposable(effects.Losses, accepted.Disposable)
	outages := withoutDisposable(effects.Outages, accepted.Disposable)
	switch {
	case len(losses) > 0:
		return firstHarmText(losses)
	case len(outages) > 0 && !accepted.AllowUnavailable:
		return firstHarmText(outages)
	}
	return ""
}

// acceptedHarmWarnings reminds the operator of the harm that the flags of a plan accept without naming it.
func acceptedHarmWarnings(p *roll.Plan) []string {
	var warnings []string
	if losses := roll.WithoutDisposable(p.Losses); len(losses) > 0 {
		warnings = append(warnings, "--allow-data-loss accepts that the roll erases data in "+plural.Count(len(losses), "place"))
	}
	if outages := roll.WithoutDisposable(p.Outages); len(outages) > 0 {
		warnings = append(warnings, "--allow-unavailable accepts "+plural.Count(len(outages), "outage"))
	}
	return warnings
}
