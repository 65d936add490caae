package checks

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll/clusterview"
)

// genericChecks returns the checks of a generic cluster. Such a cluster has its quorum as long as a
// configured number of nodes is ready.
func genericChecks(v *clusterview.View, q Question) []Check {
	view := checkView(v, q)
	members := checkMembers(v, q)
	switch {
	case view.Level == OK && v.Profile != "":
		view.Detail = fmt.Sprintf("of %d nodes, by the profile %s", len(v.Nodes), v.Profile)
	case view.Level == OK:
		view.Detail = fmt.Sprintf("of %d nodes, as seen from this machine; the nodes' own view is unknown", len(v.Nodes))
	default:
		view.Hint = "check that the nodes are reachable from here, and run their probes by hand"
	}

	// A profile reads a value that each restart changes. Nodes that were started together may still have the same one.
	if same := equalIncarnations(v); view.Level == OK && same != "" && v.Profile == "" {
		view.Level = Warn
		view.Detail = same
	}

	if members.Level == OK {
		members.Detail = "as configured; the cluster's own member list is unknown"
	}

	budget := checkBudget(v, q)
	if budget.Level == Block {
		budget.Hint = "bring it back, or roll it first"
	}

	count := checkCount(v, q)
	if v.Profile != "" {
		deferToProfile(v, q, &members, &budget, &count)
	}
	return slices.Concat([]Check{view, members, budget}, checkGroups(v, q), checkLeaders(v), []Check{count, checkCanary(q)})
}

// deferToProfile adapts the checks that only count the nodes of the recipe to a cluster with a built-in
// profile, whose check "safe" asks the system itself.
func deferToProfile(v *clusterview.View, q Question, members, budget, count *Check) {
	if members.Level == OK {
		members.Detail = "as configured; the check safe compares them with the system's own list"
	}
	if budget.Level == Block {
		budget.Hint = "bring it back, or roll it alone with --only"
	}
	if budget.Level == Block && count.Level != Block {
		budget.Hint += "; or leave it out with --skip, which leaves the cluster with one copy less during the roll"
	}
	if budget.Level == Block && q.IsSwitchover {
		budget.Hint = "bring it back, or go ahead without it with --skip"
	}
	if count.Level == Block && !allAreReady(v) && !q.IsSwitchover {
		count.Hint += "; --only restarts a node that is down"
	}

	// A restart may be the repair, and takes nothing away if the node does not do its job anyway. For
	// example, a primary whose commits hang is not ready until its only standby has been restarted.
	// A node that served when the plan was made needs no repair. It may only have lost its leader for a moment.
	stopsReadyNode := slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return n.Ready() && slices.Contains(q.Nodes, n.ID) })
	if stopsReadyNode || q.IsRoutine {
		return
	}
	for _, check := range []*Check{budget, count} {
		if check.Level == Block {
			check.Level = Warn
			check.Hint = ""
		}
	}
}

// checkGroups checks that stopping q.Nodes would not leave two nodes of the same Node.Group down
// together. It returns no check if no node has a group. A node that does not answer is down
// already, so it may be restarted even while another node of its group is not ready.
func checkGroups(v *clusterview.View, q Question) []Check {
	if !slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return n.Group != "" }) {
		return nil
	}
	for _, id := range q.Nodes {
		n, ok := v.Node(id)
		if !ok {
			continue
		}
		for i := range v.Nodes {
			switch other := &v.Nodes[i]; {
			case other.ID == id || !shareGroup(n.Group, other.Group):
			case isLeftToProfile(v, q, other):
			case slices.Contains(q.Nodes, other.ID):
				return []Check{{
					Name:   Groups,
					Level:  Block,
					Detail: fmt.Sprintf("%s and %s would stop together, and %s", id, other.ID, groupText(n, other)),
					Hint:   "roll one node of a group at a time",
				}}
			case n.Live() && !other.Ready():
				return []Check{{
					Name:   Groups,
					Level:  Block,
					Detail: fmt.Sprintf("%s would stop while %s is not ready (%s), and %s", id, other.ID, other.Why(), groupText(n, other)),
					Hint:   "bring it back, or roll it first with --only " + other.ID,
				}}
			}
		}
	}
	return []Check{{Name: Groups, Level: OK, Detail: "no two nodes of a group would be down together"}}
}

// isLeftToProfile reports whether the check "safe" of a built-in profile decides if a node may stop beside
// other, which is in its group. The profile knows what a group needs. So the groups only keep two nodes out
// of one set, unless a shared machine leaves no choice.
func isLeftToProfile(v *clusterview.View, q Question, other *clusterview.Node) bool {
	if slices.Contains(q.Nodes, other.ID) {
		return q.ShareMachine
	}
	return v.Profile != ""
}

func shareGroup(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	return a == b || a == clusterview.GroupUnknown || b == clusterview.GroupUnknown
}

func groupText(a, b *clusterview.Node) string {
	if a.Group == clusterview.GroupUnknown || b.Group == clusterview.GroupUnknown {
		return "they may be in one group"
	}
	return "both are in group " + a.Group
}

// checkLeaders checks the roles that the leader probe has reported. It blocks if the probe cannot
// run, and warns if a role is unknown or no node leads. It returns no check if the cluster has no
// leader probe.
func checkLeaders(v *clusterview.View) []Check {
	byRole := map[string][]string{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.RoleError != "" {
			return []Check{{
				Name:   Leader,
				Level:  Block,
				Detail: fmt.Sprintf("the leader probe of node %s cannot run: %s", n.ID, n.RoleError),
				Hint:   "install its program, or correct the probe in the operator's file",
			}}
		}
		if n.Live() && n.Role != "" {
			byRole[n.Role] = append(byRole[n.Role], n.ID)
		}
	}
	switch {
	case len(byRole) == 0:
		return nil
	case len(byRole[clusterview.RoleUnknown]) > 0:
		return []Check{{
			Name:   Leader,
			Level:  Warn,
			Detail: "the leader probe gets no answer from " + phrase.FirstNames(byRole[clusterview.RoleUnknown]),
		}}
	case len(byRole[clusterview.RoleLeader]) == 0 && v.Profile != "":
		return nil // The profile knows whether its system needs a leader. NATS without streams has none.
	case len(byRole[clusterview.RoleLeader]) == 0:
		return []Check{{
			Name:   Leader,
			Level:  Warn,
			Detail: "no node leads: if one does, the leader probe is wrong, and the roll would stop the leader like any node",
		}}
	}
	return []Check{{Name: Leader, Level: OK, Detail: "leading: " + phrase.FirstNames(byRole[clusterview.RoleLeader])}}
}

// equalIncarnations returns a warning if all nodes report the same incarnation: the probe probably
// reads a value that no restart changes.
func equalIncarnations(v *clusterview.View) string {
	if len(v.Nodes) < 2 {
		return ""
	}
	first := v.Nodes[0].Incarnation
	if first == "" || slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return n.Incarnation != first }) {
		return ""
	}
	return fmt.Sprintf("the probe incarnation gives every node the boot id %s: does a restart change that value?", first)
}

func unknown(name, what string) Check {
	return Check{Name: name, Level: Unknown, Detail: "not checked: " + what}
}

// checkCount checks that at least v.Quorum nodes would still be ready without q.Nodes.
func checkCount(v *clusterview.View, q Question) Check {
	counted := slices.DeleteFunc(slices.Clone(v.Nodes), func(n clusterview.Node) bool { return n.OutsideQuorum })
	var left []string
	for i := range counted {
		if n := &counted[i]; n.Ready() && (q.IsSwitchover || !slices.Contains(q.Nodes, n.ID)) {
			left = append(left, n.ID)
		}
	}

	needed := fmt.Sprintf("%d are needed", v.Quorum)
	if v.Quorum == 1 {
		needed = "1 is needed"
	}
	c := Check{
		Name:   Quorum,
		Level:  OK,
		Detail: fmt.Sprintf("%d of %d nodes would be ready, and %s", len(left), len(counted), needed),
	}
	if len(left) >= v.Quorum {
		return c
	}

	// With a profile, the check "safe" asks for the operator's consent, because only it knows whether data would be lost.
	hasSingleNode := len(counted) == 1 && v.Quorum == 1
	if hasSingleNode && (q.AllowUnavailable || v.Profile != "") {
		c.Level = Warn
		c.Detail = "the only node is restarted: the cluster is unavailable meanwhile"
		return c
	}

	c.Level = Block
	c.Detail = fmt.Sprintf("without %s %d of %d nodes would be ready (%s), and %s",
		strings.Join(q.Nodes, ", "), len(left), len(counted), phrase.FirstNames(left), needed)
	switch {
	case hasSingleNode:
		c.Hint = "accept the outage with --allow-unavailable, or add nodes first"
	case allAreReady(v):
		c.Hint = "add nodes first, or lower the recipe's quorum if the system needs fewer"
	default:
		c.Hint = "bring the others back first"
	}
	return c
}

func allAreReady(v *clusterview.View) bool {
	return !slices.ContainsFunc(v.Nodes, func(n clusterview.Node) bool { return !n.Ready() })
}

// checkCanary is the version of checkRefused for a generic cluster. It applies the limit
// q.MaxRefusals to the canary's failed attempts.
func checkCanary(q Question) Check {
	if !q.Canary {
		return unknown(Refused, "refused requests: the nodes count nothing, and there is no canary")
	}
	c := Check{
		Name:   Refused,
		Level:  OK,
		Detail: plural.Count(int(q.Refused), "attempt") + " of the canary failed since the roll began",
	}
	if q.Refused > q.MaxRefusals {
		c.Level = Block
		c.Detail += fmt.Sprintf("; the limit is %d", q.MaxRefusals)
		c.Hint = "the report lists the failures, also those on the applications' route; " + refusalLimitHint
	}
	return c
}
