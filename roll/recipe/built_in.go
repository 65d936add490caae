package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"tidal/roll"
	"tidal/roll/canary"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/recipe/probed"
)

// This file runs the drain and the canary that a built-in profile supplies. node_sources.go reads its states.

// builtIn returns the profile's side of the cluster. The recipe must have a profile.
func (c *Cluster) builtIn() system.Cluster {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.system == nil {
		c.mu.system = c.Config.profile.Open(c.profileRecipe())
	}
	return c.mu.system
}

// profileRecipe returns the recipe in the form that a profile takes.
func (c *Cluster) profileRecipe() system.Recipe {
	recipe := system.Recipe{
		Name:    c.Config.Name,
		HTTP:    c.HTTP,
		CA:      c.getenv("TIDAL_ROLL_CA"),
		Cert:    c.getenv("TIDAL_ROLL_CERT"),
		Key:     c.getenv("TIDAL_ROLL_KEY"),
		Getenv:  c.getenv,
		Timeout: c.Config.probeLimit,

		MachineOf: c.machineOf,
		Tolerance: c.acceptsLoss,

		Route:         c.Config.route,
		Poolers:       c.Config.poolers,
		PoolerAt:      c.poolerAt,
		WatcherOfRoll: c.watcherOfRoll,
	}
	for _, m := range c.Config.members {
		values := maps.Clone(m.vars)
		values["url"] = c.Config.secrets.inURL(values["url"])
		recipe.Nodes = append(recipe.Nodes, system.Node{ID: m.id, Values: values})
	}
	return recipe
}

// getenv returns a variable as a command of the recipe would see it.
func (c *Cluster) getenv(name string) string {
	for _, setting := range slices.Backward(c.Env) {
		if value, isIt := strings.CutPrefix(setting, name+"="); isIt {
			return value
		}
	}
	return os.Getenv(name)
}

// profileError turns an error of the profile into that of a probe. Its text may come from a server, so it
// is shortened and freed of secrets.
func (c *Cluster) profileError(err error) error {
	if err == nil {
		return nil
	}
	text := shortened(c.Config.secrets.hide(err.Error()))
	plain := classifiedError{error: errors.New(text), cause: causeByType(err)}
	if _, isUnsupported := errors.AsType[*system.UnsupportedError](err); isUnsupported {
		return noAnswerError{error: &UnsupportedError{Why: text}, cannotRun: true}
	}
	if system.IsUnknown(err) {
		return noAnswerError{error: plain, cannotRun: true}
	}
	return plain
}

// handoverFrom returns the request that moves the leadership from a node to the best of its peers.
func (c *Cluster) handoverFrom(m *member) system.HandoverRequest {
	c.mu.Lock()
	defer c.mu.Unlock()

	request := system.HandoverRequest{Leader: m.id}
	for _, peer := range c.peersLocked(m) {
		request.Preferred = append(request.Preferred, peer.id)
	}
	return request
}

// handOver is the built-in drain. Like a command, it runs on if ctx is cancelled, because its result would
// be unknown otherwise.
func (c *Cluster) handOver(ctx context.Context, request system.HandoverRequest) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.Config.limit)
	defer cancel()

	err := c.builtIn().HandOver(ctx, request)
	if givenUp, isFinal := errors.AsType[*system.GivenUpError](err); isFinal {
		return &roll.TroubleError{
			Node:            cmp.Or(givenUp.FailedSuccessor, request.Leader),
			Why:             c.Config.secrets.hide(givenUp.Reason),
			Hint:            givenUp.Hint,
			FailedSuccessor: givenUp.FailedSuccessor,
		}
	}
	return c.profileError(err)
}

func (c *Cluster) watchHandovers(watcher system.HandoverWatcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.watcher = watcher
}

func (c *Cluster) watcherOfRoll() system.HandoverWatcher {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.watcher
}

// TakeOver moves the leadership of a node's group to that node. It does nothing if the node leads.
func (c *Cluster) TakeOver(ctx context.Context, id string, h roll.Hold) error {
	if !c.Config.handsOver {
		return errors.New("the recipe has a drain of its own")
	}

	v, err := c.View(ctx)
	if err != nil {
		return err
	}

	successor, isListed := v.Node(id)
	at := slices.IndexFunc(v.Nodes, func(n clusterview.Node) bool {
		return isListed && n.Role == clusterview.RoleLeader && n.Group == successor.Group
	})
	if at < 0 {
		return errors.New("no node of its group leads")
	}
	if v.Nodes[at].ID == id {
		return nil
	}

	if err = c.Holds(ctx, h); err != nil {
		return err
	}
	return c.handOver(ctx, system.HandoverRequest{Leader: v.Nodes[at].ID, Preferred: []string{id}})
}

// CheckHandover tries the credentials with which the profile will move the leadership away from those
// nodes that lead. The leader is rolled last, so a wrong password would otherwise show only at the end.
// It returns no check if no such handover is planned.
func (c *Cluster) CheckHandover(ctx context.Context, nodes []clusterview.Node) []checks.Check {
	at := slices.IndexFunc(nodes, func(n clusterview.Node) bool { return n.Role == clusterview.RoleLeader })
	if !c.Config.handsOver || at < 0 {
		return nil
	}
	leader := nodes[at].ID

	err := c.builtIn().CheckHandover(ctx, leader)
	if err == nil {
		return []checks.Check{{Name: checks.Handover, Level: checks.OK, Detail: "node " + leader + " accepts the credentials for its handover"}}
	}
	check := checks.Check{
		Name:   checks.Handover,
		Level:  checks.Block,
		Detail: fmt.Sprintf("node %s would not hand over its leadership: %v", leader, c.profileError(err)),
		Hint:   unknownHint,
	}
	if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
		check.Hint = refusal.Hint
	}
	return []checks.Check{check}
}

func (c *Cluster) builtInCanary() *canary.Canary {
	config := c.Config
	writer := c.builtIn().Canary()
	return &canary.Canary{
		Every:  config.every,
		Around: config.canaryAround,
		Route:  c.routeCanary(),
		Attempt: func(ctx context.Context, n uint64) string {
			ctx, cancel := context.WithTimeout(ctx, config.canaryLimit)
			defer cancel()
			if err := writer.Attempt(ctx, n); err != nil {
				return c.profileError(err).Error()
			}
			return ""
		},
		LostWrites: func(ctx context.Context) (uint64, error) {
			ctx, cancel := context.WithTimeout(ctx, config.canaryLimit)
			defer cancel()
			lost, err := writer.LostWrites(ctx)
			return lost, c.profileError(err)
		},
		Save: writer.Save,
		Begin: func(saved []byte, away []string) error {
			return writer.Begin(system.CanaryStart{Earlier: saved, Away: away})
		},
	}
}

// acceptsLoss implements system.Recipe.Tolerance.
func (c *Cluster) acceptsLoss(fact facts.Fact) bool {
	tolerates := c.tolerates.Load()
	return tolerates != nil && (*tolerates)(fact)
}

// checkDamage asks the system whether each node could stop alone, and disregards what that stop would cost.
func (c *Cluster) checkDamage(ctx context.Context, plan *plans.Plan, nodes []clusterview.Node) checks.Check {
	oneAtATime := plans.Plan{Profile: plan.Profile, Options: plans.Options{Skip: plan.Options.Skip}}
	for i, planned := range plan.Nodes {
		oneAtATime.Nodes = append(oneAtATime.Nodes, plans.Planned{Node: planned.Node, Ready: planned.Ready, Set: i + 1})
	}

	questionAbout := func(n *clusterview.Node) system.Question {
		question := c.questionFor(&oneAtATime, n)
		question.IsLastLook = true
		return question
	}
	for _, answer := range c.askEach(ctx, nodes, questionAbout) {
		if answer.err != nil {
			return c.refusalCheck(plan, answer.node, answer.err)
		}
	}
	return checks.Check{Level: checks.OK}
}

// UnlistedMembers returns the members that the system knows, and that the recipe lacks. A recipe without a profile has
// none. It fails if no node tells the list of members.
func (c *Cluster) UnlistedMembers(ctx context.Context) ([]probed.Member, error) {
	if c.Config.profile == nil {
		return nil, nil
	}

	members, err := c.builtIn().UnlistedMembers(ctx)
	if err != nil {
		return nil, c.profileError(err)
	}

	var unlisted []probed.Member
	for _, m := range members {
		unlisted = append(unlisted, probed.Member{Name: m.Name, Host: m.Host, Port: m.Port})
	}
	return unlisted, nil
}
