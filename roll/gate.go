package roll

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/plural"
	"tidal/node/rules/quorum"
	"tidal/roll/checkname"
)

// Level is the severity of a check.
type Level string

// These are the levels of a check. Only Block keeps a node from being stopped.
const (
	OK    Level = "ok"
	Warn  Level = "warn"
	Block Level = "block"
)

// Check is the result of one named safety check, such as "meta-quorum".
type Check struct {
	Name   string `json:"check"`
	Level  Level  `json:"level"`
	Detail string `json:"detail"`
	Hint   string `json:"hint,omitempty"`
	// MayPass is set if the check blocks for a state that a healthy cluster leaves by itself.
	MayPass bool `json:"-"`
}

// Question is the input of Checks. It names the nodes that are to be restarted, and the limits that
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

	// isRoutine is set if one of Nodes was ready when the plan was made, so that its restart is no repair.
	isRoutine bool
}

// shownNames limits the names that one message lists.
const shownNames = 5

// Checks runs all checks in a fixed order. Information that is missing from the view never
// counts as healthy.
func Checks(v *View, q Question) []Check {
	return traitsOf(v.Kind).checks(v, q)
}

func tidalChecks(v *View, q Question) []Check {
	return []Check{
		checkView(v, q), checkMembers(v, q), checkBudget(v, q), checkClaims(v, q), checkMeta(v, q), checkLinks(v, q),
		checkTables(v, q), checkSingles(v, q), checkOwners(v, q), checkMoves(v, q), checkCrashes(v, q), checkRefused(q),
	}
}

// Blocked returns the checks that block.
func Blocked(all []Check) []Check {
	return slices.DeleteFunc(slices.Clone(all), func(c Check) bool { return c.Level != Block })
}

func checkView(v *View, q Question) Check {
	c := Check{Name: checkname.View, Level: OK, Detail: fmt.Sprintf("of %s, from a quorum", plural.Count(len(v.Nodes), "node"))}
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

func checkMembers(v *View, q Question) Check {
	c := Check{Name: checkname.Members, Level: OK, Detail: "all expected nodes, and no others"}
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
		c.Detail = fmt.Sprintf("incomplete: %d of %d expected nodes are members; missing: %s", len(q.Expected)-len(missing), len(q.Expected), FirstNames(missing))
		c.Hint = "if the change is intended, " + newRollHint
	case len(more) > 0:
		c.Level = Block
		c.Detail = "nodes that the plan does not know: " + FirstNames(more)
		c.Hint = newRollHint
	}
	return c
}

// checkBudget checks MaxUnavailable and ByZone, counting the nodes that are already not ready.
func checkBudget(v *View, q Question) Check {
	limit := max(q.MaxUnavailable, 1)
	c := Check{
		Name:   checkname.Budget,
		Level:  OK,
		Detail: fmt.Sprintf("all other nodes are ready; %d may be down at once", limit),
	}
	if len(q.Excused) > 0 {
		c.Level = Warn
		c.Detail = "skipped, and not ready when the roll was planned: " + FirstNames(q.Excused)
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
		c.Detail = "not ready: " + FirstNames(down)
	}
	switch {
	case len(down) > 0 && len(down)+len(q.Nodes) > limit:
		c.Level = Block
		c.Detail += fmt.Sprintf("; with %s that would be %d, and %d may be down at once", strings.Join(q.Nodes, ", "), len(down)+len(q.Nodes), limit)
	case len(inOtherZones) > 0:
		c.Level = Block
		c.Detail += fmt.Sprintf("; only nodes of one zone may be down at once, and %s is in another zone than %s", q.Nodes[0], FirstNames(inOtherZones))
	}
	if c.Level == Block {
		c.Hint = "bring it back, or roll it first; the node's /health shows why it is not ready"
	}
	return c
}

func checkClaims(v *View, q Question) Check {
	c := Check{Name: checkname.Claims, Level: OK, Detail: "no other operator claims the node"}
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
func checkMeta(v *View, q Question) Check {
	metadata := v.metadataGroup()
	verdict := v.availableNodes().AfterStop(metadata, q.Nodes...)
	voters := metadata.Voters
	kept := verdict.Remaining
	c := Check{
		Name:   checkname.MetaQuorum,
		Level:  OK,
		Detail: fmt.Sprintf("the metadata keeps %d of its %d voters", len(kept), len(voters)),
	}
	if verdict.HasMajority() {
		return c
	}

	c.Level = Block
	c.Detail = fmt.Sprintf("the metadata would keep %d of its %d voters (%s) and needs %d", len(kept), len(voters), FirstNames(kept), verdict.Needed)
	c.Hint = "bring the other voters back first: tidal status"

	var lost []string
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.MetaVoter && !n.available() && !slices.Contains(q.Nodes, n.ID) {
			lost = append(lost, fmt.Sprintf("%s (%s)", n.ID, n.Why()))
		}
	}

	switch {
	case len(lost) > 0:
		c.Detail += "; not available: " + FirstNames(lost)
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
// each other. A broken link between any other two remaining nodes gives only a warning. So does a
// node whose release cannot probe its links.
func checkLinks(v *View, q Question) Check {
	if v.LinksSkipped {
		return Check{
			Name:   checkname.Links,
			Level:  Block,
			Detail: "the links were not probed for this view",
			Hint:   "report this as a bug",
		}
	}

	available := v.availableNodes()
	for _, group := range v.groupsOn(q.Nodes) {
		if broken := available.AfterStop(group, q.Nodes...).Broken; len(broken) > 0 {
			return Check{
				Name:   checkname.Links,
				Level:  Block,
				Detail: "a link between the remaining voters is broken: " + describeLinks(broken),
				Hint:   "mend the network between these nodes first; a node at either end of the link may be restarted, with --only",
			}
		}
	}

	others := available.AfterStop(quorum.Group{Voters: v.IDs()}, q.Nodes...)
	if len(others.Broken) > 0 {
		return Check{Name: checkname.Links, Level: Warn, Detail: "a link is broken: " + describeLinks(others.Broken)}
	}
	return Check{Name: checkname.Links, Level: OK, Detail: "the other nodes reach each other"}
}

func describeLinks(broken []quorum.Link) string {
	texts := make([]string, len(broken))
	for i, link := range broken {
		texts[i] = link.String()
	}
	return FirstNames(texts)
}

// checkCrashes warns if a quorum would depend on a node that keeps crashing. It never blocks,
// because a roll is the way to replace the binary or the setting that causes the crashes.
func checkCrashes(v *View, q Question) Check {
	available := v.availableNodes()
	steady := v.availableNodes()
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
	if len(crashing) > 0 && slices.ContainsFunc(v.groupsOn(q.Nodes), needsCrashingNode) {
		return Check{
			Name:   checkname.Crashes,
			Level:  Warn,
			Detail: "a quorum would depend on nodes that crash repeatedly: " + FirstNames(crashing),
		}
	}
	return Check{Name: checkname.Crashes, Level: OK, Detail: "no quorum depends on a node that crashes repeatedly"}
}

// checkTables checks that every table keeps its quorum.
func checkTables(v *View, q Question) Check {
	c := Check{Name: checkname.TableQuorum, Level: OK}
	var lost []string
	held := 0
	available := v.availableNodes()
	for i := range v.Tables {
		t := &v.Tables[i]
		if !t.hasReplicaOn(q.Nodes) || len(t.Replicas) == 1 {
			continue
		}
		held++
		if verdict := available.AfterStop(t.group(), q.Nodes...); !verdict.HasMajority() {
			lost = append(lost, fmt.Sprintf("%s would keep %d of %d replicas that are level (%s) and needs %d",
				t.Name, len(verdict.Remaining), len(t.Replicas), FirstNames(verdict.Remaining), verdict.Needed))
		}
	}

	c.Detail = fmt.Sprintf("each of %d tables keeps its quorum", held)
	if held == 1 {
		c.Detail = "its one table keeps its quorum"
	}
	if len(lost) > 0 {
		c.Level = Block
		c.Detail = FirstItems("table ", lost, "; ")
		c.Hint = "bring the replicas back, or wait until they are level: tidal wait caught-up; tidal tables show NAME shows the lags; " +
			"a table with two replicas needs a third"
	}
	return c
}

func checkSingles(v *View, q Question) Check {
	c := Check{Name: checkname.TableSingle, Level: OK, Detail: "no table depends on this node alone"}
	var alone []string
	for i := range v.Tables {
		if t := &v.Tables[i]; len(t.Replicas) == 1 && t.hasReplicaOn(q.Nodes) {
			alone = append(alone, t.Name)
		}
	}
	if len(alone) > 0 {
		c.Level = Warn
		c.Detail = "requests of these tables wait until the node is back, and fail after 8 s: " + FirstNames(alone)
		needed := slices.DeleteFunc(alone, func(table string) bool { return slices.Contains(q.Disposable, table) })
		if len(needed) > 0 && !q.AllowUnavailable {
			c.Level = Block
			c.Hint = "give them more replicas, or accept it with --allow-unavailable, or for one table with --disposable " + needed[0]
		}
	}
	return c
}

// closedTablesHint is the advice for a roll beside tables that refuse every request.
const closedTablesHint = "repeat `tidal backup restore` to finish it, or accept the refusals with --max-refusals"

func checkOwners(v *View, q Question) Check {
	c := Check{Name: checkname.Owners, Level: OK, Detail: "every table has an owner"}
	var here, elsewhere []string
	for i := range v.Tables {
		switch t := &v.Tables[i]; {
		case t.Owner != "":
		case t.hasReplicaOn(q.Nodes) && len(t.Replicas) > 1:
			here = append(here, t.Name)
		default:
			elsewhere = append(elsewhere, t.Name)
		}
	}

	switch {
	case len(here) > 0:
		c.Level = Block
		c.Detail = "tables without an owner have replicas here: " + FirstNames(here)
		c.Hint = "see what they wait for: tidal tables show NAME"
	case len(elsewhere) > 0:
		c.Level = Warn
		c.Detail = "tables without an owner: " + FirstNames(elsewhere)
	case len(v.closedTables()) > 0:
		c.Level = Warn
		c.Detail = "an unfinished restore has closed " + FirstItems("table ", v.closedTables(), ", ") +
			"; each request to a closed table counts as refused, and pauses a roll"
		c.Hint = closedTablesHint
	}
	return c
}

func checkMoves(v *View, q Question) Check {
	c := Check{Name: checkname.Moves, Level: OK, Detail: "no replica is moving"}
	var moving []string
	for i := range v.Tables {
		if t := &v.Tables[i]; t.Moving && t.hasReplicaOn(q.Nodes) {
			moving = append(moving, t.Name)
		}
	}
	if len(moving) > 0 {
		c.Level = Block
		c.Detail = "replicas are moving: " + FirstNames(moving)
		c.Hint = "wait until the moves have finished"
		if i := slices.IndexFunc(v.Nodes, func(n Node) bool { return !n.Live() }); i >= 0 {
			c.Detail += fmt.Sprintf("; not available: %s (%s)", v.Nodes[i].ID, v.Nodes[i].Why())
			c.Hint += "; a move to an unavailable node finishes once the node is back: tidal status"
		}
	}
	return c
}

// refusalLimitHint is the way on for a roll that has paused at its limit of refusals. A resume takes no new limit.
const refusalLimitHint = "`tidal roll resume` counts from 0 again. For a higher limit, " + newRollHint + " with --max-refusals"

func checkRefused(q Question) Check {
	c := Check{
		Name:   checkname.Refused,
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

// zone returns the zone of the given node. It falls back to q.Zones if v has no zone for the node,
// as happens when the node has no lease.
func (q *Question) zone(v *View, id string) string {
	if n, ok := v.Node(id); ok && n.Zone != "" {
		return n.Zone
	}
	return q.Zones[id]
}

// hasReplicaOn reports whether the table has a replica on one of the nodes.
func (t *Table) hasReplicaOn(nodes []string) bool {
	return slices.ContainsFunc(t.Replicas, func(r Replica) bool { return slices.Contains(nodes, r.Node) })
}

// FirstNames joins the first few names of a list.
func FirstNames(list []string) string {
	if len(list) == 0 {
		return "none"
	}
	return FirstItems("", list, ", ")
}

func FirstItems(before string, list []string, between string) string {
	more := ""
	if n := len(list) - shownNames; n > 0 {
		list = list[:shownNames]
		more = fmt.Sprintf(" and %d more", n)
	}
	return before + strings.Join(list, between+before) + more
}
