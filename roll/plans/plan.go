package plans

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/pending"
)

// planVersion is the format of a new plan. Stored plans may also have format 1, which has the same fields.
const planVersion = 2

// Plan lists the steps of a roll, and records the state of the cluster for which they were planned.
type Plan struct {
	Format    int       `json:"format"`
	Cluster   string    `json:"cluster"`
	ClusterID string    `json:"cluster_id"`
	Made      time.Time `json:"made"`
	Options   Options   `json:"options"`
	// Nodes lists the nodes in the order in which they are rolled, followed by the skipped nodes.
	Nodes []Planned `json:"nodes"`
	// Tables is a hash of the tables and of the nodes that hold their replicas.
	Tables string `json:"tables"`
	// Checks holds all checks for the nodes that stop first. For later nodes it holds only checks
	// that block or warn.
	Checks []checks.Check `json:"checks"`
	// Kind is KindGeneric, or empty for a tidal cluster.
	Kind string `json:"kind,omitempty"`
	// Profile names the built-in profile of a generic cluster, if it has one.
	Profile string `json:"profile,omitempty"`
	// Notes say in words what that profile will do.
	Notes []string `json:"notes,omitempty"`
	// Outages and Losses name what the stops would make unavailable, and what they would erase. Only a
	// built-in profile finds them.
	Outages []Harm `json:"outages,omitempty"`
	Losses  []Harm `json:"losses,omitempty"`
	// Pending lists what the restarts would load, whether Options.Changes accepts it or not.
	Pending []pending.Change `json:"pending_changes,omitempty"`
	// Commands are the commands run in a generic cluster, in order.
	Commands []PlannedCommand `json:"commands,omitempty"`
	// Canary is the canary's command, or "".
	Canary string `json:"canary,omitempty"`
	// SharedHosts lists the nodes of other clusters that stop with the plan's nodes.
	SharedHosts []SharedHost `json:"shared_hosts,omitempty"`
	// PartOf is set if this cluster shares machines that another cluster's roll reboots, and this
	// roll exists only to take part in those reboots. It identifies the other cluster's roll.
	PartOf *MainRoll `json:"part_of,omitempty"`
}

// Harm is an outage or a loss of data that a stop would cause. Subject and Detail together form a
// sentence.
type Harm struct {
	Subject string `json:"subject"` // for example "stream ORDERS"
	Detail  string `json:"detail"`  // for example "would lose its 100 messages"
	// IsDisposable is set if Options.Disposable names all that is harmed.
	IsDisposable bool `json:"disposable,omitempty"`
}

// WithoutDisposable returns the harms that only a flag for the whole plan can accept.
func WithoutDisposable(harms []Harm) []Harm {
	return slices.DeleteFunc(slices.Clone(harms), func(harm Harm) bool { return harm.IsDisposable })
}

// ListsLoss reports whether the plan has told the operator that the roll would erase subject.
func (p *Plan) ListsLoss(subject string) bool {
	return slices.ContainsFunc(p.Losses, func(loss Harm) bool { return loss.Subject == subject })
}

// PlannedCommand is a command of a plan, with its placeholders filled.
type PlannedCommand struct {
	Node    string `json:"node"`
	What    string `json:"what"` // drain, restart, ready, …
	Command string `json:"command"`
}

// Planned is a node in a plan.
type Planned struct {
	Node        string `json:"node"`
	Disk        string `json:"disk"`
	Incarnation string `json:"incarnation"` // its incarnation when the plan was made
	Version     string `json:"version"`
	Zone        string `json:"zone,omitempty"`
	Owned       int    `json:"tables_owned"`
	// Binary is the SHA-256 of the running binary. It is set only for an upgrade.
	Binary string `json:"binary,omitempty"`
	// Silent is the error of a node that did not answer when the plan was made.
	Silent string `json:"silent,omitempty"`
	// Skip is the reason for skipping the node. It is empty if the node is rolled.
	Skip string `json:"skip,omitempty"`
	// Set numbers the steps of the plan, starting at 1. Nodes with the same number stop together.
	Set   int    `json:"set,omitempty"`
	Ready bool   `json:"ready"`
	Role  string `json:"role,omitempty"`
	Group string `json:"group,omitempty"`
	// SystemRole is the role in the system's own words, such as "sync standby".
	SystemRole string `json:"system_role,omitempty"`
	// Host is the node's host, which the hooks get.
	Host string `json:"host,omitempty"`
	// Machine is set if the roll reboots a machine that has several nodes of the cluster. These nodes
	// have the same value.
	Machine string `json:"machine,omitempty"`
}

// New makes the plan of a roll. It fails if the options name an unknown node.
func New(v *clusterview.View, o Options) (*Plan, error) {
	for _, id := range slices.Concat(o.Only, o.Skip) {
		if _, ok := v.Node(id); !ok {
			return nil, fmt.Errorf("there is no node %s in cluster %s: its nodes are %s", id, v.Cluster, strings.Join(v.IDs(), ", "))
		}
	}

	p := &Plan{
		Format:    planVersion,
		Cluster:   v.Cluster,
		ClusterID: v.ClusterID,
		Made:      v.At.UTC(),
		Options:   o,
		Kind:      v.Kind,
		Profile:   v.Profile,
		Canary:    v.Canary,
		Tables:    fingerprint(v),
		Checks:    []checks.Check{},
	}

	var rolled []string
	for _, id := range Order(v, v.IDs()) {
		n, _ := v.Node(id)
		x := Planned{
			Node:        id,
			Disk:        n.Disk,
			Incarnation: n.Incarnation,
			Version:     n.Version,
			Zone:        n.Zone,
			Owned:       n.Owned,
			Binary:      n.Binary,
			Silent:      n.Silent,
			Skip:        o.skipReason(n),
			Ready:       n.Ready(),
			Role:        roleOf(v, n),
			Group:       n.Group,
			SystemRole:  n.SystemRole,
			Machine:     n.Machine,
			Host:        n.Host(),
		}
		p.Nodes = append(p.Nodes, x)
		if x.Skip == "" {
			rolled = append(rolled, id)
		}
	}

	// All sets are checked against the present view. The runner repeats the checks before each stop.
	for i, set := range p.sets(v, rolled) {
		p.addChecks(set, checks.BeforeStop(v, p.Question(set)))
		for k := range p.Nodes {
			if slices.Contains(set, p.Nodes[k].Node) {
				p.Nodes[k].Set = i + 1
			}
		}
	}

	slices.SortStableFunc(p.Nodes, func(a, b Planned) int {
		return cmp.Or(compareBool(a.Skip != "", b.Skip != ""), cmp.Compare(a.Set, b.Set))
	})
	return p, nil
}

// addChecks adds the checks for a set of nodes that stop together. The plan keeps all checks of the
// first set, and of later sets only those that block or warn.
func (p *Plan) addChecks(set []string, all []checks.Check) {
	if len(p.Checks) == 0 {
		p.Checks = all
		return
	}
	subject := "node "
	if len(set) > 1 {
		subject = "nodes "
	}
	for _, c := range all {
		hasWarnedOfLinks := slices.ContainsFunc(p.Checks, func(shown checks.Check) bool { return shown.Name == checks.Links && shown.Level == checks.Warn })
		if c.Name == checks.Links && c.Level == checks.Warn && hasWarnedOfLinks {
			continue // An upgrade from an old release would repeat this warning for every node.
		}
		warnsOrBlocks := c.Level != checks.OK && c.Level != checks.Unknown
		isShownOnlyOnce := slices.Contains([]string{checks.Budget, checks.View, checks.Leader}, c.Name)
		if warnsOrBlocks && !isShownOnlyOnce {
			c.Detail = subject + strings.Join(set, ", ") + ": " + c.Detail
			c.IsOfLaterStop = true
			p.Checks = append(p.Checks, c)
		}
	}
}

// Rolled returns the nodes that the plan rolls, in its order.
func (p *Plan) Rolled() []string {
	var out []string
	for _, n := range p.Nodes {
		if n.Skip == "" {
			out = append(out, n.Node)
		}
	}
	return out
}

// PlannedNode returns a node of the plan, or the zero value if the plan lacks it.
func (p *Plan) PlannedNode(id string) Planned {
	at := slices.IndexFunc(p.Nodes, func(n Planned) bool { return n.Node == id })
	if at < 0 {
		return Planned{}
	}
	return p.Nodes[at]
}

// Answered reports whether a node answered when the plan was made.
func (p *Plan) Answered(id string) bool {
	return slices.ContainsFunc(p.Nodes, func(n Planned) bool { return n.Node == id && n.Incarnation != "" && n.Silent == "" })
}

// Pick looks up the plan's nodes in v, and returns them in rolling order. It leaves out skipped nodes.
func (p *Plan) Pick(v *clusterview.View) []clusterview.Node {
	var out []clusterview.Node
	for _, id := range p.Rolled() {
		if n, ok := v.Node(id); ok {
			out = append(out, *n)
		}
	}
	return out
}

// Question returns the input of the checks for stopping some of the plan's nodes.
func (p *Plan) Question(nodes []string) checks.Question {
	zones := map[string]string{}
	for _, n := range p.Nodes {
		zones[n.Node] = n.Zone
	}
	stopsAndServed := func(n Planned) bool { return n.Ready && slices.Contains(nodes, n.Node) }

	return checks.Question{
		Nodes:            nodes,
		MaxUnavailable:   max(p.Options.MaxUnavailable, len(nodes)),
		AllowUnavailable: p.Options.AllowUnavailable,
		Disposable:       p.Options.Disposable,
		ByZone:           p.Options.ByZone,
		Zones:            zones,
		MaxRefusals:      p.refusalLimit(),
		Kind:             p.Kind,
		Canary:           p.Canary != "",
		Excused:          p.Excused(),
		ShareMachine:     len(nodes) > 0 && len(p.NodesOnMachineOf(nodes[0])) > 1,
		IsSwitchover:     p.Options.Switchover != nil,
		IsRoutine:        slices.ContainsFunc(p.Nodes, stopsAndServed),
	}
}

// refusalLimit returns the number of requests that may be refused before the roll pauses. The canary cannot
// help failing in an outage that the operator has accepted, so the default of 0 does not apply then.
func (p *Plan) refusalLimit() uint64 {
	hasAcceptedOutage := p.Options.AllowUnavailable && len(p.Outages) > 0
	if hasAcceptedOutage && p.Options.MaxRefusals == 0 {
		return math.MaxUint64
	}
	return p.Options.MaxRefusals
}

// Excused returns the nodes that may stay away during the roll: those that were not ready when the
// operator left them out with --skip, such as a delayed replica that is switched off. Only a built-in
// profile can judge whether the system can spare them, so without one no node is excused.
func (p *Plan) Excused() []string {
	if p.Profile == "" {
		return nil
	}
	var excused []string
	for _, n := range p.Nodes {
		if !n.Ready && slices.Contains(p.Options.Skip, n.Node) {
			excused = append(excused, n.Node)
		}
	}
	return excused
}

// Expected returns all nodes of the plan, including skipped nodes.
func (p *Plan) Expected() []string {
	out := make([]string, len(p.Nodes))
	for i, n := range p.Nodes {
		out[i] = n.Node
	}
	return out
}

// Order returns ids in the order in which the nodes should be rolled. Nodes that are not ready come
// first, followed by those that keep crashing. The rest are sorted by how many tables they own,
// fewest first, except that the leader comes last, so that the leadership moves only once.
func Order(v *clusterview.View, ids []string) []string {
	out := slices.Clone(ids)
	slices.SortStableFunc(out, func(a, b string) int {
		x, _ := v.Node(a)
		y, _ := v.Node(b)
		if x == nil || y == nil {
			return 0
		}
		return cmp.Or(
			compareBool(x.Ready(), y.Ready()),
			compareBool(y.Crashing, x.Crashing),
			compareBool(v.Leads(a), v.Leads(b)),
			cmp.Compare(x.Owned, y.Owned),
			cmp.Compare(a, b),
		)
	})
	return out
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// fingerprint returns a hash of the tables' names and of the nodes that hold their replicas.
func fingerprint(v *clusterview.View) string {
	h := sha256.New()
	for _, t := range v.Tables {
		_, _ = fmt.Fprintf(h, "%s:", t.Name) // a hash never fails
		for _, r := range t.Replicas {
			_, _ = fmt.Fprintf(h, " %s", r.Node)
		}
		_, _ = h.Write([]byte{'\n'})
	}
	return hex.EncodeToString(h.Sum(nil))[:16]
}

// Changes lists how the cluster has changed since the plan was made. v is its current state.
func (p *Plan) Changes(v *clusterview.View) []string {
	if p.Format < 1 || p.Format > planVersion {
		return []string{fmt.Sprintf("the plan has format %d, and this program knows 1 and %d", p.Format, planVersion)}
	}
	if p.ClusterID != v.ClusterID {
		return []string{fmt.Sprintf("the plan is for cluster %s (%s), and this is %s (%s)", p.Cluster, p.ClusterID, v.Cluster, v.ClusterID)}
	}

	var out []string
	for _, was := range p.Nodes {
		now, ok := v.Node(was.Node)
		switch {
		case !ok:
			out = append(out, "node "+was.Node+" is no longer a member")
		case now.Disk != was.Disk:
			out = append(out, "node "+was.Node+" has another disk")
		case now.Incarnation != was.Incarnation:
			const none = "none"
			out = append(out, fmt.Sprintf("node %s has the boot id %s, and had %s", was.Node, cmp.Or(now.Incarnation, none), cmp.Or(was.Incarnation, none)))
		case now.Version != was.Version:
			out = append(out, fmt.Sprintf("node %s runs %s, and ran %s", was.Node, now.Version, was.Version))
		}
	}

	for _, id := range v.IDs() {
		if !slices.Contains(p.Expected(), id) {
			out = append(out, "node "+id+" is new")
		}
	}
	if now := fingerprint(v); now != p.Tables {
		out = append(out, "the tables or the nodes of their replicas have changed")
	}
	return out
}

// roleOf returns a node's role, or "" if it has none.
func roleOf(v *clusterview.View, n *clusterview.Node) string {
	switch {
	case v.Kind == clusterview.KindGeneric:
		return n.Role
	case v.MetaLeader == n.ID:
		return clusterview.RoleLeader
	case n.MetaVoter:
		return clusterview.RoleFollower
	}
	return ""
}

// A reboot also stops the nodes that other clusters have on the machine. This file calls such a
// cluster a neighbour, and calls its node on the rebooted machine a companion.
//
// Each neighbour has a Runner, and a roll in its own journal. That roll holds the neighbour's lock,
// runs its canary and records its drains, so that a resume or an abort finds them. It takes no step
// of its own: the main runner leads each companion through the usual steps, together with its own
// node.

// SharedHost says that the machine of one of a plan's nodes also runs a node of another cluster.
type SharedHost struct {
	Node      string `json:"node"`
	Cluster   string `json:"cluster"` // The name of the other cluster's context.
	OtherNode string `json:"other_node"`
}

// MainRoll identifies the roll that a neighbour's roll is a part of.
type MainRoll struct {
	Cluster string `json:"cluster"`
	Roll    uint64 `json:"roll"`
	// Began is the start time of the main roll. The id alone is not enough, because two operators
	// with separate journal files may each have a roll with that id.
	Began time.Time `json:"began"`
}
