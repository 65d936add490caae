package checks

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll/clusterview"
)

// Level is the severity of a check.
type Level string

// These are the levels of a check. Only Block keeps a node from being stopped.
const (
	OK    Level = "ok"
	Warn  Level = "warn"
	Block Level = "block"
	// Unknown is the level of a check that cannot be evaluated. It does not block, and is shown so
	// that it is not mistaken for OK.
	Unknown Level = "unknown"
)

// Check is the result of one named safety check, such as "meta-quorum".
type Check struct {
	Name   string `json:"check"`
	Level  Level  `json:"level"`
	Detail string `json:"detail"`
	Hint   string `json:"hint,omitempty"`
	// MayPass is set if the check blocks for a state that a healthy cluster leaves by itself.
	MayPass bool `json:"-"`
	// IsOfLaterStop is set in a plan, for a check of other nodes than those that stop first.
	IsOfLaterStop bool `json:"-"`
}

// Question is the input of BeforeStop. It names the nodes that are to be restarted, and the limits that
// apply.
type Question struct {
	Nodes []string // the nodes that would be down together
	// Expected lists the members that the cluster must have. If it is empty, any members are accepted.
	Expected []string
	// After is the earliest time at which the view may have been taken.
	After time.Time
	// MaxUnavailable limits the nodes that are down or not ready, including those in Nodes.
	MaxUnavailable int
	// Excused lists nodes that do not count towards MaxUnavailable.
	Excused []string
	// ShareMachine is set if Nodes stop together because their machine reboots.
	ShareMachine bool
	// ByZone requires that all unavailable nodes are in one zone.
	ByZone bool
	// Zones gives the zone of each node for which the view has none.
	Zones map[string]string
	// AllowUnavailable permits a restart that makes a table with a single replica unavailable.
	AllowUnavailable bool
	// Disposable permits that for the tables which it names.
	Disposable  []string
	Refused     uint64 // requests refused since the roll began
	MaxRefusals uint64
	Kind        string // KindGeneric, or empty for a tidal cluster
	Canary      bool   // whether a canary counts the failures

	// IsRoutine is set if one of Nodes was ready when the plan was made, so that its restart is no repair.
	IsRoutine bool
	// IsSwitchover is set if Nodes only hand over their leadership, and so still count for the quorum.
	IsSwitchover bool
}

// BeforeStop runs all checks in a fixed order. Information that is missing from the view never
// counts as healthy.
func BeforeStop(v *clusterview.View, q Question) []Check {
	if v.Kind == clusterview.KindGeneric {
		return genericChecks(v, q)
	}
	return tidalChecks(v, q)
}

// Refusals compares the refused requests, or the canary's failures, with their limit. It is the only check that needs
// no view, so a roll also runs it between its stops.
func Refusals(q Question) Check {
	if q.Kind == clusterview.KindGeneric {
		return checkCanary(q)
	}
	return checkRefused(q)
}

// Blocked returns the checks that block.
func Blocked(all []Check) []Check {
	return slices.DeleteFunc(slices.Clone(all), func(c Check) bool { return c.Level != Block })
}

func checkView(v *clusterview.View, q Question) Check {
	c := Check{Name: View, Level: OK, Detail: fmt.Sprintf("of %s, from a quorum", plural.Count(len(v.Nodes), "node"))}
	if v.At.Before(q.After) || v.At.IsZero() {
		c.Level = Block
		c.Detail = "the view of the cluster is older than the previous step"
	}
	if len(v.Nodes) == 0 {
		c.Level = Block
		c.Detail = "the cluster lists no nodes"
	}
	if c.Level == Block {
		c.Hint = "see whether the nodes answer: tidal status"
	}
	return c
}

func checkMembers(v *clusterview.View, q Question) Check {
	c := Check{Name: Members, Level: OK, Detail: "all expected nodes, and no others"}
	var missing, more []string
	have := v.IDs()
	for _, id := range q.Expected {
		if !slices.Contains(have, id) {
			missing = append(missing, id)
		}
	}
	for _, id := range have {
		if len(q.Expected) > 0 && !slices.Contains(q.Expected, id) {
			more = append(more, id)
		}
	}
	for _, id := range q.Nodes {
		if !slices.Contains(have, id) && !slices.Contains(missing, id) {
			missing = append(missing, id)
		}
	}

	switch {
	case len(missing) > 0:
		c.Level = Block
		c.Detail = fmt.Sprintf("incomplete: %d of %d expected nodes are members; missing: %s", len(q.Expected)-len(missing), len(q.Expected), phrase.FirstNames(missing))
		c.Hint = "if the change is intended, " + NewRollHint
	case len(more) > 0:
		c.Level = Block
		c.Detail = "nodes that the plan does not know: " + phrase.FirstNames(more)
		c.Hint = NewRollHint
	}
	return c
}

// checkBudget checks MaxUnavailable and ByZone, counting the nodes that are already not ready.
func checkBudget(v *clusterview.View, q Question) Check {
	limit := max(q.MaxUnavailable, 1)
	c := Check{
		Name:   Budget,
		Level:  OK,
		Detail: fmt.Sprintf("all other nodes are ready; %d may be down at once", limit),
	}
	if len(q.Excused) > 0 {
		c.Level = Warn
		c.Detail = "skipped, and not ready when the roll was planned: " + phrase.FirstNames(q.Excused)
	}

	var down, inOtherZones []string
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if slices.Contains(q.Excused, n.ID) {
			continue
		}
		rolled := slices.Contains(q.Nodes, v.Nodes[i].ID)
		if !n.Ready() && !rolled {
			down = append(down, fmt.Sprintf("%s (%s)", n.ID, n.Why()))
		}
		wouldBeDown := !n.Ready() || rolled
		isInOtherZone := q.ByZone && len(q.Nodes) > 0 && q.zone(v, n.ID) != q.zone(v, q.Nodes[0])
		if wouldBeDown && isInOtherZone {
			inOtherZones = append(inOtherZones, n.ID)
		}
	}

	if len(down) > 0 {
		c.Level = Warn
		c.Detail = "not ready: " + phrase.FirstNames(down)
	}
	switch {
	case len(down) > 0 && len(down)+len(q.Nodes) > limit:
		c.Level = Block
		c.Detail += fmt.Sprintf("; with %s that would be %d, and %d may be down at once", strings.Join(q.Nodes, ", "), len(down)+len(q.Nodes), limit)
	case len(inOtherZones) > 0:
		c.Level = Block
		c.Detail += fmt.Sprintf("; only nodes of one zone may be down at once, and %s is in another zone than %s", q.Nodes[0], phrase.FirstNames(inOtherZones))
	}
	if c.Level == Block {
		c.Hint = "bring it back, or roll it first; the node's /health shows why it is not ready"
	}
	return c
}

// refusalLimitHint is the way on for a roll that has paused at its limit of refusals. A resume takes no new limit.
const refusalLimitHint = "`tidal roll resume` counts from 0 again. For a higher limit, " + NewRollHint + " with --max-refusals"

// zone returns the zone of the given node. It falls back to q.Zones if v has no zone for the node,
// as happens when the node has no lease.
func (q *Question) zone(v *clusterview.View, id string) string {
	if n, ok := v.Node(id); ok && n.Zone != "" {
		return n.Zone
	}
	return q.Zones[id]
}

// NewRollHint is the way on for a roll whose plan no longer fits the cluster. Not even a dry run works beside an open roll.
const NewRollHint = "end the roll with `tidal roll abort`, and start a new one"
