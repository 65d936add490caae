package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
)

// unknownHint is the way on if a profile could not read what it needs for an answer.
const unknownHint = "tidal stops no node without evidence, so mend that first; `tidal status` shows what it can see"

// hasSafe reports whether anything asks the system before a node stops.
func (c *Config) hasSafe() bool { return c.profile != nil || !c.safe.empty() }

// CheckSafeInPlan asks the system whether each of the nodes may stop now, and returns the first refusal.
// It accepts only the harm that the options of the plan accept.
//
// It asks the profile about each node together with those that the plan stops at the same time. The probe
// "safe" is run for each node alone, and not for a node that does not answer.
func (c *Cluster) CheckSafeInPlan(ctx context.Context, p *plans.Plan, nodes []clusterview.Node) checks.Check {
	return c.judge(p, c.askAbout(ctx, p, nodes))
}

// stopAnswer is the system's answer about the stop of one node.
type stopAnswer struct {
	node    string
	effects system.Effects
	err     error
}

func (c *Cluster) askAbout(ctx context.Context, p *plans.Plan, nodes []clusterview.Node) []stopAnswer {
	c.mu.Lock()
	c.mu.plansReboots = c.mu.plansReboots || p.Options.Reboots()
	c.mu.Unlock()

	return c.askEach(ctx, nodes, func(n *clusterview.Node) system.Question { return c.questionFor(p, n) })
}

func (c *Cluster) askEach(ctx context.Context, nodes []clusterview.Node, questionAbout func(*clusterview.Node) system.Question) []stopAnswer {
	answers := make([]stopAnswer, len(nodes))
	roll.AskEach(nodes, func(i int, _ clusterview.Node) {
		m, err := c.Config.member(nodes[i].ID)
		answers[i] = stopAnswer{node: nodes[i].ID, err: err}
		if err == nil {
			answers[i].effects, answers[i].err = c.askSafe(ctx, m, questionAbout(&nodes[i]), nodes[i].Live())
		}
	})
	return answers
}

// judge turns the answers into the check "safe". Damage comes before any harm, because no flag overrides it.
func (c *Cluster) judge(p *plans.Plan, answers []stopAnswer) checks.Check {
	if !c.Config.hasSafe() {
		return checks.Check{
			Name:   checks.Safe,
			Level:  checks.Unknown,
			Detail: "not checked: whether the system lets a node stop, since there is no probe safe",
		}
	}
	for _, answer := range answers {
		if answer.err != nil {
			return c.refusalCheck(p, answer.node, answer.err)
		}
	}
	if node, refusal := unacceptedHarm(p, answers); refusal != nil {
		return c.refusalCheck(p, node, refusal)
	}

	var warnings []string
	for _, answer := range answers {
		warnings = append(warnings, answer.effects.Warnings...)
	}
	warnings = slices.Compact(slices.Sorted(slices.Values(warnings)))
	warnings = append(acceptedHarmWarnings(p), warnings...)
	if len(warnings) > 0 {
		return checks.Check{Name: checks.Safe, Level: checks.Warn, Detail: shortened(strings.Join(warnings, "; "))}
	}
	return checks.Check{Name: checks.Safe, Level: checks.OK, Detail: "the system lets each node " + stepOf(p)}
}

// questionFor returns the question that the profile must answer before a node of a plan stops.
func (c *Cluster) questionFor(p *plans.Plan, n *clusterview.Node) system.Question {
	q := system.Question{
		Nodes:                append([]string{n.ID}, p.StopsWith(n.ID)...),
		Excused:              p.Excused(),
		Reboots:              p.Options.Reboots(),
		Patches:              p.Options.Reboots() && p.Options.Preset == plans.PresetPatch,
		UpgradesTo:           p.Options.Version,
		DeliversCertificates: p.Options.Certificates != "",
		LogsIn:               true,
	}
	if wanted := p.Options.Switchover; wanted != nil {
		q.Switchover = &system.Switchover{To: wanted.To}
	}
	q.VersionsInPlan = map[string]string{}
	for _, planned := range p.Nodes {
		q.VersionsInPlan[planned.Node] = planned.Version
		if planned.Ready && q.Stops(planned.Node) {
			q.ServedInPlan = append(q.ServedInPlan, planned.Node)
		}
	}

	// A roll drains no node that is silent, and drains the others only once. So if such a node leads all
	// the same, nothing would move its leadership away.
	c.mu.Lock()
	defer c.mu.Unlock()
	if !n.Live() || c.stateLocked(n.ID).drained {
		q.Undrained = []string{n.ID}
	}
	return q
}

// askSafe asks the profile, and then runs the probe "safe" if the node answers. It returns the effects that
// the profile foresees. The error is a noAnswerError if it is unknown whether the node may stop.
func (c *Cluster) askSafe(ctx context.Context, m *member, q system.Question, nodeAnswers bool) (effects system.Effects, err error) {
	if c.Config.profile != nil {
		effects, err = c.askProfile(ctx, q, nodeAnswers)
	}
	if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
		return effects, &system.RefusalError{Reason: c.profileError(refusal).Error(), Hint: refusal.Hint, MayPass: refusal.MayPass}
	}
	if err != nil {
		return effects, noAnswerError{error: c.profileError(err)}
	}

	if nodeAnswers && !c.Config.safe.empty() {
		err = c.probeWithPeer(ctx, c.Config.safe, m)
	}
	return effects, err
}

// askProfile checks the certificates between members, and then the rules of the profile. The handshakes come
// first because they may be slow, and the answer of the rules must be recent.
func (c *Cluster) askProfile(ctx context.Context, q system.Question, nodeAnswers bool) (system.Effects, error) {
	if !nodeAnswers || q.IsSwitchover() { // Such a node has no connections to lose.
		return c.builtIn().MayStop(ctx, q)
	}

	warnings, err := c.checkCanRejoin(ctx, &q)
	if err != nil {
		return system.Effects{}, err
	}

	effects, err := c.builtIn().MayStop(ctx, q)
	effects.Warnings = slices.Concat(effects.Warnings, warnings)

	// The count of ready nodes lets a single node pass, so its outage must be named here even if the profile sees none.
	if len(c.Config.members) == 1 && len(effects.Outages) == 0 {
		effects.Outages = []system.Harm{system.InPlaceOutage(q.Nodes[0], "add nodes to the cluster and to the recipe first")}
	}
	return effects, err
}

// stepOf returns the verb for what the nodes of a plan do.
func stepOf(p *plans.Plan) string {
	if p.Options.Switchover != nil {
		return "hand over"
	}
	return "stop"
}

// refusalCheck returns the check for an error of askSafe.
func (c *Cluster) refusalCheck(p *plans.Plan, node string, err error) checks.Check {
	check := checks.Check{
		Name:   checks.Safe,
		Level:  checks.Block,
		Detail: fmt.Sprintf("node %s may not %s now: %v", node, stepOf(p), err),
		Hint:   "wait until the system has recovered, or repair it; `tidal roll --dry-run --verbose` prints the probe",
	}
	if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
		check.Hint = refusal.Hint
		check.MayPass = refusal.MayPass
	}
	if _, isUnknown := errors.AsType[noAnswerError](err); isUnknown && c.Config.profile != nil {
		check.Detail = fmt.Sprintf("it is unknown whether node %s may %s: %v", node, stepOf(p), err)
		check.Hint = unknownHint
	}
	return check
}

// The rest of this file decides whether the operator has accepted the outages and the losses that a profile foresees.

// listHarms writes the outages and the losses of all answers into a plan.
func listHarms(p *plans.Plan, answers []stopAnswer) {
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

func harmsForPlan(p *plans.Plan, harms []system.Harm) []plans.Harm {
	var listed []plans.Harm
	for _, harm := range harms {
		listed = append(listed, plans.Harm{Subject: harm.Subject, Detail: harm.Detail, IsDisposable: harm.IsCoveredBy(p.Options.Disposable)})
	}
	return listed
}

// withoutDisposable leaves out the harms that concern only the named streams and tables.
func withoutDisposable(harms []system.Harm, disposable []string) []system.Harm {
	return slices.DeleteFunc(slices.Clone(harms), func(harm system.Harm) bool { return harm.IsCoveredBy(disposable) })
}

// unacceptedHarm returns a refusal, and the node that it concerns, if a stop would do harm that the operator
// has not accepted. A loss comes first, so that no hint recommends a flag and hides what would be erased.
func unacceptedHarm(p *plans.Plan, answers []stopAnswer) (node string, refusal error) {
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
func refuseHarms(p *plans.Plan, harms []system.Harm, otherWay string) error {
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
func acceptedHarmWarnings(p *plans.Plan) []string {
	var warnings []string
	if losses := plans.WithoutDisposable(p.Losses); len(losses) > 0 {
		warnings = append(warnings, "--allow-data-loss accepts that the roll erases data in "+plural.Count(len(losses), "place"))
	}
	if outages := plans.WithoutDisposable(p.Outages); len(outages) > 0 {
		warnings = append(warnings, "--allow-unavailable accepts "+plural.Count(len(outages), "outage"))
	}
	return warnings
}
