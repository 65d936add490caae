package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
)

// This file plans a roll that only moves a leadership, and takes its one step.

// PlanSwitchover is Plan for options with a Switchover. The plan rolls no node if the chosen one leads already.
func (c *Cluster) PlanSwitchover(ctx context.Context, v *clusterview.View, o plans.Options) (*plans.Plan, error) {
	wanted := *o.Switchover
	o.Switchover = &wanted

	var err error
	if o.Only, err = c.Config.leadersThatHandOver(v, wanted); err != nil {
		return nil, err
	}
	for _, id := range o.Skip {
		if id == wanted.To || slices.Contains(o.Only, id) {
			return nil, fault.Usagef("--skip names node %s, which takes part in the switchover", id)
		}
	}

	p, err := plans.New(v, o)
	if err != nil {
		return nil, fault.WithCode(fault.Usage, err)
	}

	formers := p.Pick(v)
	if len(formers) == 0 {
		p.Checks = append([]checks.Check{c.checkServes(ctx, v, wanted.To)}, c.checkRoute(ctx, nil)...)
		return p, nil
	}

	// The plan names the successor that the profile would choose, so that the operator agrees to that one.
	answers := c.askAbout(ctx, p, formers)
	if wanted.To == "" {
		p.Options.Switchover.To = answers[0].effects.Successor
		if p, err = plans.New(v, p.Options); err != nil {
			return nil, err
		}
	}

	listHarms(p, answers)
	c.Config.Describe(p)
	p.Checks = slices.Concat(p.Checks, []checks.Check{c.judge(p, answers)}, c.uncheckedChecks(answers),
		c.checkHold(ctx, formers), c.checkRoute(ctx, formers), c.CheckHandover(ctx, formers))
	return p, nil
}

// CheckCanSwitchOver refuses a recipe whose leadership tidal cannot move by itself.
func (c *Config) CheckCanSwitchOver() error {
	if c.handsOver {
		return nil
	}

	err := fmt.Errorf("cluster %s has no built-in profile, so tidal cannot choose its leader", c.Name)
	if c.profile != nil {
		err = fmt.Errorf("cluster %s has a drain of its own, which replaces the handover of its profile", c.Name)
	}
	hint := fmt.Sprintf("`tidal roll --cluster %s --only NODE` runs the recipe's drain for that node, and restarts it", shelltext.Quote(c.Name))
	return fault.WithHint(fault.WithCode(fault.Usage, err), hint)
}

// leadersThatHandOver returns no node if the wanted one leads already.
func (c *Config) leadersThatHandOver(v *clusterview.View, wanted plans.Switchover) ([]string, error) {
	for _, id := range []string{wanted.From, wanted.To} {
		if _, isListed := v.Node(id); id != "" && !isListed {
			return nil, fault.Usagef("there is no node %s in cluster %s: its nodes are %s", id, v.Cluster, strings.Join(v.IDs(), ", "))
		}
	}
	if wanted.From != "" && wanted.From == wanted.To {
		return nil, fault.Usagef("--from and --to both name node %s", wanted.To)
	}

	// The successor selects the group, such as a shard.
	successor, isChosen := v.Node(wanted.To)
	if isChosen && !successor.Live() {
		return nil, refuseSwitchover(fmt.Errorf("node %s cannot take over: %s", successor.ID, successor.Why()), "bring it back, or choose another node")
	}
	var leaders []string
	for i := range v.Nodes {
		n := &v.Nodes[i]
		isInOtherGroup := isChosen && c.profile.HasGroups && n.Group != successor.Group
		if n.Role == clusterview.RoleLeader && !isInOtherGroup && n.ID != wanted.To {
			leaders = append(leaders, n.ID)
		}
	}

	// A repeated command finds its work done, unless the node that should hand over still leads another group.
	former, isFormerNamed := v.Node(wanted.From)
	leadsAlready := isChosen && successor.Role == clusterview.RoleLeader
	formerStillLeads := isFormerNamed && former.Role == clusterview.RoleLeader
	switch {
	case slices.Contains(leaders, wanted.From):
		return []string{wanted.From}, nil
	case leadsAlready && !formerStillLeads && (len(leaders) == 0 || isFormerNamed):
		return nil, nil
	case wanted.From != "" && isChosen:
		return nil, refuseSwitchover(fmt.Errorf("node %s leads nothing that %s could take over", wanted.From, wanted.To), "`tidal status` shows the roles")
	case wanted.From != "":
		return nil, refuseSwitchover(fmt.Errorf("node %s does not lead", wanted.From), "`tidal status` shows the roles")
	case len(leaders) == 0:
		return nil, refuseSwitchover(errors.New("no node leads, so none can hand over"),
			"`tidal status` shows why; tidal forces no failover, because that can lose writes")
	case len(leaders) == 1 || (isChosen && c.profile.HasManyLeaders):
		return leaders, nil
	}
	return nil, fault.WithHint(fault.Usagef("several nodes lead: %s", strings.Join(leaders, ", ")),
		"name the one that hands over with --from, or the one that takes over with --to")
}

func refuseSwitchover(err error, hint string) error {
	return fault.WithHint(fault.WithCode(fault.Refused, err), hint)
}

// checkServes gives the evidence for a switchover that has nothing to move.
func (c *Cluster) checkServes(ctx context.Context, v *clusterview.View, id string) checks.Check {
	leader, _ := v.Node(id)
	failure := leader.Why()
	if leader.Ready() {
		failure = c.Canary().Attempt(ctx, 1)
	}

	if failure != "" {
		detail := fmt.Sprintf("node %s leads, but does not serve: %s", id, failure)
		return checks.Check{Name: checks.Leader, Level: checks.Block, Detail: detail, Hint: "`tidal status` shows more"}
	}
	return checks.Check{Name: checks.Leader, Level: checks.OK, Detail: "node " + id + " leads, and serves the canary"}
}

// switchoverNotes is profileNotes for a switchover.
func (c *Config) switchoverNotes(p *plans.Plan) []string {
	if c.profile == nil || len(p.Rolled()) == 0 {
		return nil
	}

	notes := []string{c.profile.Switchover}
	if len(c.poolers) > 0 {
		notes = append(notes, c.holdNote())
	}
	notes = append(notes, "If the new leader does not serve, the former one takes over again, provided that the system lets it.")
	if c.canary.builtIn {
		notes = append(notes, "Throughout the switchover, a canary "+c.builtInCanaryText()+".")
	}
	return notes
}

// switchOver implements roll.Capabilities.SwitchOver.
func (c *Cluster) switchOver(ctx context.Context, leader, successor string, h roll.Hold) error {
	m, err := c.Config.member(leader)
	if err != nil {
		return err
	}
	if err = c.Config.CheckCanSwitchOver(); err != nil {
		return err
	}
	if err = c.Holds(ctx, h); err != nil {
		return err
	}

	request := c.handoverFrom(m)
	request.Switchover = &system.Switchover{To: successor}
	return c.handOver(ctx, request)
}
