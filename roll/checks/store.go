package checks

import (
	"fmt"
	"slices"

	"tidal/node/kit/phrase"
	"tidal/node/rules/quorum"
	"tidal/roll/clusterview"
)

// tidalChecks returns the checks before a stop of tidal's own nodes.
func tidalChecks(v *clusterview.View, q Question) []Check {
	return []Check{
		checkView(v, q), checkMembers(v, q), checkBudget(v, q), checkClaims(v, q), checkMeta(v, q), checkLinks(v, q),
		checkTables(v, q), checkSingles(v, q), checkOwners(v, q), checkMoves(v, q), checkCrashes(v, q), checkRefused(q),
	}
}

func checkClaims(v *clusterview.View, q Question) Check {
	c := Check{Name: Claims, Level: OK, Detail: "no other operator claims the node"}
	for _, id := range q.Nodes {
		if n, ok := v.Node(id); ok && n.Claim != "" {
			c.Level = Block
			c.Detail = fmt.Sprintf("the drain of node %s is claimed by %s", id, n.Claim)
			c.Hint = "wait until the claim is released, or end it: tidal node undrain " + id
		}
	}
	return c
}

// checkMeta checks that the metadata keeps its quorum without the nodes in q. If the quorum would
// be lost only because the cluster has too few voters, the hint suggests adding nodes.
func checkMeta(v *clusterview.View, q Question) Check {
	metadata := metadataGroup(v)
	verdict := availableNodes(v).AfterStop(metadata, q.Nodes...)
	voters := metadata.Voters
	kept := verdict.Remaining
	c := Check{
		Name:   MetaQuorum,
		Level:  OK,
		Detail: fmt.Sprintf("the metadata keeps %d of its %d voters", len(kept), len(voters)),
	}
	if verdict.HasMajority() {
		return c
	}

	c.Level = Block
	c.Detail = fmt.Sprintf("the metadata would keep %d of its %d voters (%s) and needs %d", len(kept), len(voters), phrase.FirstNames(kept), verdict.Needed)
	c.Hint = "bring the other voters back first: tidal status"

	var lost []string
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.MetaVoter && !isAvailable(n) && !slices.Contains(q.Nodes, n.ID) {
			lost = append(lost, fmt.Sprintf("%s (%s)", n.ID, n.Why()))
		}
	}

	switch {
	case len(lost) > 0:
		c.Detail += "; not available: " + phrase.FirstNames(lost)
	case len(voters) == 0:
		c.Detail = "the metadata has no known voter"
		c.Hint = "see whether the nodes answer: tidal status"
	case len(voters) == 1:
		c.Detail = "the only voter of the metadata is restarted: the metadata is unavailable meanwhile"
		c.Hint = "accept it with --allow-unavailable, or add nodes first"
		if q.AllowUnavailable {
			c.Level = Warn
			c.Hint = ""
		}
	case len(voters) == 2:
		c.Detail += ": with two voters, restarting either loses the quorum"
		c.Hint = "add a third node first"
	}
	return c
}

// checkLinks checks that, in each raft group of the stopping nodes, the remaining voters can reach
// each other. A broken link between any other two remaining nodes gives only a warning.
func checkLinks(v *clusterview.View, q Question) Check {
	if v.LinksSkipped {
		return Check{
			Name:   Links,
			Level:  Block,
			Detail: "the links were not probed for this view",
			Hint:   "report this as a bug",
		}
	}

	available := availableNodes(v)
	for _, group := range groupsOn(v, q.Nodes) {
		if broken := available.AfterStop(group, q.Nodes...).Broken; len(broken) > 0 {
			return Check{
				Name:   Links,
				Level:  Block,
				Detail: "a link between the remaining voters is broken: " + describeLinks(broken),
				Hint:   "mend the network between these nodes first; a node at either end of the link may be restarted, with --only",
			}
		}
	}

	others := available.AfterStop(quorum.Group{Voters: v.IDs()}, q.Nodes...)
	if len(others.Broken) > 0 {
		return Check{Name: Links, Level: Warn, Detail: "a link is broken: " + describeLinks(others.Broken)}
	}
	return Check{Name: Links, Level: OK, Detail: "the other nodes reach each other"}
}

func describeLinks(broken []quorum.Link) string {
	texts := make([]string, len(broken))
	for i, link := range broken {
		texts[i] = link.String()
	}
	return phrase.FirstNames(texts)
}

// checkCrashes warns if a quorum would depend on a node that keeps crashing. It never blocks,
// because a roll is the way to replace the binary or the setting that causes the crashes.
func checkCrashes(v *clusterview.View, q Question) Check {
	available := availableNodes(v)
	steady := availableNodes(v)
	var crashing []string
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Crashing && !slices.Contains(q.Nodes, n.ID) {
			crashing = append(crashing, n.ID)
			delete(steady, n.ID)
		}
	}
	needsCrashingNode := func(group quorum.Group) bool {
		return available.AfterStop(group, q.Nodes...).HasMajority() && !steady.AfterStop(group, q.Nodes...).HasMajority()
	}
	if len(crashing) > 0 && slices.ContainsFunc(groupsOn(v, q.Nodes), needsCrashingNode) {
		return Check{
			Name:   Crashes,
			Level:  Warn,
			Detail: "a quorum would depend on nodes that crash repeatedly: " + phrase.FirstNames(crashing),
		}
	}
	return Check{Name: Crashes, Level: OK, Detail: "no quorum depends on a node that crashes repeatedly"}
}

// checkTables checks that every table keeps its quorum.
func checkTables(v *clusterview.View, q Question) Check {
	c := Check{Name: TableQuorum, Level: OK}
	var lost []string
	held := 0
	available := availableNodes(v)
	for i := range v.Tables {
		t := &v.Tables[i]
		if !t.HasReplicaOn(q.Nodes) || len(t.Replicas) == 1 {
			continue
		}
		held++
		if verdict := available.AfterStop(tableGroup(t), q.Nodes...); !verdict.HasMajority() {
			lost = append(lost, fmt.Sprintf("%s would keep %d of %d replicas that have caught up (%s) and needs %d",
				t.Name, len(verdict.Remaining), len(t.Replicas), phrase.FirstNames(verdict.Remaining), verdict.Needed))
		}
	}

	c.Detail = fmt.Sprintf("each of %d tables keeps its quorum", held)
	if held == 1 {
		c.Detail = "its one table keeps its quorum"
	}
	if len(lost) > 0 {
		c.Level = Block
		c.Detail = phrase.FirstItems("table ", lost, "; ")
		c.Hint = "bring the replicas back, or wait until they have caught up: tidal wait caught-up; tidal tables show NAME shows the lags; " +
			"a table with two replicas needs a third"
	}
	return c
}

func checkSingles(v *clusterview.View, q Question) Check {
	c := Check{Name: TableSingle, Level: OK, Detail: "no table depends on this node alone"}
	var alone []string
	for i := range v.Tables {
		if t := &v.Tables[i]; len(t.Replicas) == 1 && t.HasReplicaOn(q.Nodes) {
			alone = append(alone, t.Name)
		}
	}
	if len(alone) > 0 {
		c.Level = Warn
		c.Detail = "requests of these tables wait until the node is back, and fail after 8 s: " + phrase.FirstNames(alone)
		needed := slices.DeleteFunc(alone, func(table string) bool { return slices.Contains(q.Disposable, table) })
		if len(needed) > 0 && !q.AllowUnavailable {
			c.Level = Block
			c.Hint = "give them more replicas, or accept it with --allow-unavailable, or for one table with --disposable " + needed[0]
		}
	}
	return c
}

// ClosedTablesHint is the advice for a roll beside tables that refuse every request.
const ClosedTablesHint = "repeat `tidal backup restore` to finish it, or accept the refusals with --max-refusals"

func checkOwners(v *clusterview.View, q Question) Check {
	c := Check{Name: Owners, Level: OK, Detail: "every table has an owner"}
	var here, elsewhere []string
	for i := range v.Tables {
		switch t := &v.Tables[i]; {
		case t.Owner != "":
		case t.HasReplicaOn(q.Nodes) && len(t.Replicas) > 1:
			here = append(here, t.Name)
		default:
			elsewhere = append(elsewhere, t.Name)
		}
	}

	switch {
	case len(here) > 0:
		c.Level = Block
		c.Detail = "tables without an owner have replicas here: " + phrase.FirstNames(here)
		c.Hint = "see what they wait for: tidal tables show NAME"
	case len(elsewhere) > 0:
		c.Level = Warn
		c.Detail = "tables without an owner: " + phrase.FirstNames(elsewhere)
	case len(v.ClosedTables()) > 0:
		c.Level = Warn
		c.Detail = "an unfinished restore has closed " + phrase.FirstItems("table ", v.ClosedTables(), ", ") +
			"; each request to a closed table counts as refused, and pauses a roll"
		c.Hint = ClosedTablesHint
	}
	return c
}

func checkMoves(v *clusterview.View, q Question) Check {
	c := Check{Name: Moves, Level: OK, Detail: "no replica is moving"}
	var moving []string
	for i := range v.Tables {
		if t := &v.Tables[i]; t.Moving && t.HasReplicaOn(q.Nodes) {
			moving = append(moving, t.Name)
		}
	}
	if len(moving) > 0 {
		c.Level = Block
		c.Detail = "replicas are moving: " + phrase.FirstNames(moving)
		c.Hint = "wait until the moves have finished"
		if i := slices.IndexFunc(v.Nodes, func(n clusterview.Node) bool { return !n.Live() }); i >= 0 {
			c.Detail += fmt.Sprintf("; not available: %s (%s)", v.Nodes[i].ID, v.Nodes[i].Why())
			c.Hint += "; a move to an unavailable node finishes once the node is back: tidal status"
		}
	}
	return c
}

func checkRefused(q Question) Check {
	c := Check{
		Name:   Refused,
		Level:  OK,
		Detail: fmt.Sprintf("%d requests were refused since the roll began", q.Refused),
	}
	if q.Refused > q.MaxRefusals {
		c.Level = Block
		c.Detail += fmt.Sprintf("; the limit is %d", q.MaxRefusals)
		c.Hint = "GET /v1/node/requests and the nodes' logs show the nodes and the reasons; " + refusalLimitHint
	}
	return c
}

// isAvailable reports whether a node counts towards a quorum. A draining node does not, because it
// may be about to stop.
func isAvailable(n *clusterview.Node) bool { return n.Live() && !n.Draining && !n.CutOff && !n.Unfit }

// availableNodes returns the nodes that count for quorums, with their broken links.
func availableNodes(v *clusterview.View) quorum.Nodes {
	nodes := quorum.Nodes{}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; isAvailable(n) {
			nodes[n.ID] = n.Unreached
		}
	}
	return nodes
}

// metadataGroup returns the voters of the metadata.
func metadataGroup(v *clusterview.View) quorum.Group {
	var group quorum.Group
	for i := range v.Nodes {
		if v.Nodes[i].MetaVoter {
			group.Voters = append(group.Voters, v.Nodes[i].ID)
		}
	}
	return group
}

// tableGroup returns the voters of a table.
func tableGroup(t *clusterview.Table) quorum.Group {
	var group quorum.Group
	for _, r := range t.Replicas {
		group.Voters = append(group.Voters, r.Node)
		if !r.Level {
			group.Unusable = append(group.Unusable, r.Node)
		}
	}
	return group
}

// groupsOn returns the raft groups that have a voter on any of the given nodes.
func groupsOn(v *clusterview.View, nodes []string) []quorum.Group {
	var groups []quorum.Group
	metadata := metadataGroup(v)
	if slices.ContainsFunc(metadata.Voters, func(id string) bool { return slices.Contains(nodes, id) }) {
		groups = append(groups, metadata)
	}
	for i := range v.Tables {
		if t := &v.Tables[i]; t.HasReplicaOn(nodes) {
			groups = append(groups, tableGroup(t))
		}
	}
	return groups
}
