package roll

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"tidal/roll/checkname"
)

// planVersion is the format of a new plan. Stored plans may also have format 1, which has the same fields.
const planVersion = 2

// Options are the operator's settings of a roll. The plan stores them for a resume.
type Options struct {
	Only             []string      `json:"only,omitempty"`
	Skip             []string      `json:"skip,omitempty"`
	MaxUnavailable   int           `json:"max_unavailable"`
	ByZone           bool          `json:"by_zone,omitempty"`
	PauseAfter       int           `json:"pause_after,omitempty"` // a number of nodes, or 0 for no pause
	Settle           time.Duration `json:"settle"`
	Stall            time.Duration `json:"stall"`
	MaxRefusals      uint64        `json:"max_refusals"`
	AllowUnavailable bool          `json:"allow_unavailable,omitempty"`
	Driver           string        `json:"driver"`
	Command          string        `json:"command,omitempty"`     // the shell command of DriverExec
	HookBefore       string        `json:"hook_before,omitempty"` // hooks run on the operator's machine
	HookAfter        string        `json:"hook_after,omitempty"`
	HookUndo         string        `json:"hook_undo,omitempty"`
	// These hooks run around the handover of a leader of another system.
	HookBeforeHandover string `json:"hook_before_handover,omitempty"`
	HookAfterHandover  string `json:"hook_after_handover,omitempty"`
	// Binary is the SHA-256 of the binary that the nodes must run afterwards. If it is empty, they
	// restart with their installed binary.
	Binary string `json:"binary,omitempty"`
	// Version is the version that the nodes must run afterwards. If it is empty, any version is
	// accepted.
	Version string `json:"version,omitempty"`
	// Targets replaces Binary and Version for some nodes, because a rollback returns each node to its
	// own former binary. It is keyed by node id. Read it with TargetOf.
	Targets map[string]Target `json:"targets,omitempty"`
	// Back is set if the roll is a rollback to Binary.
	Back bool `json:"back,omitempty"`
	// Preset is the name of the preset that Command comes from.
	Preset string `json:"preset,omitempty"`
	// AllowConfigChange lets the roll restart nodes whose files fail the check named "config".
	AllowConfigChange bool `json:"allow_config_change,omitempty"`
	// Trial is the time for which the first node must stay up before the second one is stopped. The
	// last node must stay up equally long before the roll ends. The Settle time counts towards this
	// period.
	Trial time.Duration `json:"trial,omitempty"`
	// RollbackOnFailure asks the caller of the Runner to follow a failure with a rollback.
	RollbackOnFailure bool `json:"rollback_on_failure,omitempty"`
	// Undoes is the id of the upgrade that this rollback undoes, or 0. The nodes install Binary as
	// soon as such a rollback begins.
	Undoes uint64 `json:"undoes,omitempty"`
	// If is a shell command, ConditionRebootRequired or ConditionOutdated. A command runs for each node:
	// exit code 0 restarts the node, 1 leaves it running, and anything else pauses the roll.
	If string `json:"if,omitempty"`
	// SharesHosts names the other clusters that have nodes on the machines which the roll reboots.
	SharesHosts []string `json:"shares_hosts,omitempty"`
	// StopUnchecked names the systems that a reboot may stop although the roll does not look after them.
	StopUnchecked []string `json:"stop_unchecked,omitempty"`
	// AllowDataLoss accepts the losses that Plan.Losses lists, and no others.
	AllowDataLoss bool `json:"allow_data_loss,omitempty"`
	// Disposable names the streams and tables that may be unavailable, and may lose their data.
	Disposable []string `json:"disposable,omitempty"`
	// Certificates is the folder with the certificates that the roll delivers to the nodes, or "".
	// Runner.Change does the delivery.
	Certificates string `json:"certificates,omitempty"`
}

// Target is the release that a node must run after a roll. An empty field demands nothing.
type Target struct {
	Binary  string `json:"binary"` // the SHA-256
	Version string `json:"version"`
}

// TargetOf returns the release that a node must run after the roll.
func (o *Options) TargetOf(node string) Target {
	return cmp.Or(o.Targets[node], Target{Binary: o.Binary, Version: o.Version})
}

// Reboots reports whether the roll reboots the machines of its nodes.
func (o *Options) Reboots() bool {
	runsCommands := o.Driver == DriverExec || o.Driver == KindGeneric
	return runsCommands && (o.Preset == PresetReboot || o.Preset == PresetPatch)
}

// Limit returns the timeout for a command that the operator has supplied, such as a restart command
// or a hook.
func (o *Options) Limit() time.Duration { return max(o.Stall, time.Minute) }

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
	Checks []Check `json:"checks"`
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

// NewPlan makes the plan of a roll. It fails if the options name an unknown node.
func NewPlan(v *View, o Options) (*Plan, error) {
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
		Checks:    []Check{},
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
			Role:        v.role(n),
			Group:       n.Group,
			SystemRole:  n.SystemRole,
			Machine:     n.Machine,
			Host:        n.host(),
		}
		p.Nodes = append(p.Nodes, x)
		if x.Skip == "" {
			rolled = append(rolled, id)
		}
	}

	for i, set := range p.sets(v, rolled) {
		p.addChecks(set, Checks(v, p.question(set)))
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
func (p *Plan) addChecks(set []string, all []Check) {
	if len(p.Checks) == 0 {
		p.Checks = all
		return
	}
	subject := "node "
	if len(set) > 1 {
		subject = "nodes "
	}
	for _, c := range all {
		hasWarnedOfLinks := slices.ContainsFunc(p.Checks, func(shown Check) bool { return shown.Name == checkname.Links && shown.Level == Warn })
		if c.Name == checkname.Links && c.Level == Warn && hasWarnedOfLinks {
			continue // An upgrade from an old release would repeat this warning for every node.
		}
		warnsOrBlocks := c.Level != OK && c.Level != Unknown
		isShownOnlyOnce := slices.Contains([]string{checkname.Budget, checkname.View, checkname.Leader}, c.Name)
		if warnsOrBlocks && !isShownOnlyOnce {
			c.Detail = subject + strings.Join(set, ", ") + ": " + c.Detail
			p.Checks = append(p.Checks, c)
		}
	}
}

// skipReason returns the reason for skipping a node, or "".
func (o *Options) skipReason(n *Node) string {
	runsWantedBinary := o.Binary != "" && n.Binary == o.TargetOf(n.ID).Binary
	runsWantedVersion := o.Binary == "" && o.Version != "" && n.Version == o.Version
	switch {
	case len(o.Only) > 0 && !slices.Contains(o.Only, n.ID):
		return "not selected by --only"
	case slices.Contains(o.Skip, n.ID):
		return "excluded by --skip"
	case runsWantedBinary && n.Ready():
		return fmt.Sprintf("it runs %s already, of the binary %.12s", n.Version, n.Binary)
	case runsWantedVersion && n.Ready():
		return "it runs " + o.Version + " already"
	}
	return ""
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

// answered reports whether a node answered when the plan was made.
func (p *Plan) answered(id string) bool {
	return slices.ContainsFunc(p.Nodes, func(n Planned) bool { return n.Node == id && n.Incarnation != "" && n.Silent == "" })
}

// Pick looks up the plan's nodes in v, and returns them in rolling order. It leaves out skipped nodes.
func (p *Plan) Pick(v *View) []Node {
	var out []Node
	for _, id := range p.Rolled() {
		if n, ok := v.Node(id); ok {
			out = append(out, *n)
		}
	}
	return out
}

// question returns the input of Checks for stopping some of the plan's nodes.
func (p *Plan) question(nodes []string) Question {
	zones := map[string]string{}
	for _, n := range p.Nodes {
		zones[n.Node] = n.Zone
	}
	stopsAndServed := func(n Planned) bool { return n.Ready && slices.Contains(nodes, n.Node) }

	return Question{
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
		ShareMachine:     len(nodes) > 0 && len(p.nodesOnMachineOf(nodes[0])) > 1,
		isRoutine:        slices.ContainsFunc(p.Nodes, stopsAndServed),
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
func Order(v *View, ids []string) []string {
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
			compareBool(v.leads(a), v.leads(b)),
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
func fingerprint(v *View) string {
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
func (p *Plan) Changes(v *View) []string {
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
			const none = "without a lease"
			out = append(out, fmt.Sprintf("node %s is %s, and was %s", was.Node, cmp.Or(now.Incarnation, none), cmp.Or(was.Incarnation, none)))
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
