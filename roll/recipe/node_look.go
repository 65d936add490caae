package recipe

import (
	"cmp"
	"context"
	"errors"
	"time"

	"tidal/node/kit/clip"
	"tidal/roll/clusterview"
	"tidal/roll/recipe/probed"
)

// nodeAnswers is the result of one look at a node.
type nodeAnswers struct {
	node     clusterview.Node
	failures map[probed.Probe]error
	alarm    string // a fault that the profile sees although the node is ready

	// These are fields of system.State.
	nodesNeeded int
	database    *probed.Database
}

// unsupportedMode says why the profile cannot judge the node at all, or returns "".
func (a *nodeAnswers) unsupportedMode() string {
	silence, _ := errors.AsType[noAnswerError](a.failures[probed.Incarnation])
	if unsupported, isUnsupported := errors.AsType[*UnsupportedError](silence.error); isUnsupported {
		return unsupported.Why
	}
	return ""
}

// lookAtNode fills a clusterview.Node from the profile's state of that node and from the recipe's probes.
func (c *Cluster) lookAtNode(ctx context.Context, m *member) nodeAnswers {
	sources := c.sourcesOf(ctx, m.vars)
	answers := nodeAnswers{node: c.nodeBeforeLook(m), failures: map[probed.Probe]error{}}

	answers.node.OutsideQuorum = sources.isOutsideQuorum()

	// The incarnation is asked first. A node that gives none counts as silent, and its other probes do not run.
	incarnation, err := sources.incarnation()
	if err != nil {
		err = c.blameExpiredClientCertificate(err)
		answers.node.Silent = err.Error()
		answers.failures[probed.Incarnation] = cmp.Or(errors.Unwrap(err), err)
		return answers
	}
	answers.node.Incarnation = incarnation
	c.rememberIncarnation(m.id, incarnation)

	answers.addReadiness(sources.checkReady())
	if !c.Config.version.empty() {
		answers.addVersion(sources.version())
	}
	if !c.Config.group.empty() {
		answers.addGroup(sources.group())
	}
	if !c.Config.leader.empty() {
		role := sources.role()
		answers.addRole(role)
		answers.node.Leads = c.countsAsLeader(m.id, role)
	}

	state := sources.stateOfProfile()
	answers.alarm = state.Alarm
	answers.nodesNeeded = state.NodesNeeded
	answers.database = state.Database

	return answers
}

// nodeBeforeLook returns what the recipe and the earlier steps of the roll say about a node.
func (c *Cluster) nodeBeforeLook(m *member) clusterview.Node {
	node := clusterview.Node{ID: m.id, Address: m.vars["host"], Zone: m.zone, Group: m.group}
	// Marking the node as a voter makes the runner wait until the drain has moved its leadership away.
	node.MetaVoter = c.Config.awaitsHandover()
	if !c.Config.leader.empty() {
		node.Role = clusterview.RoleUnknown
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.stateLocked(m.id)
	node.Draining = state.claimed || time.Now().Before(state.restartingUntil)
	if !c.Config.group.empty() {
		node.Group = cmp.Or(state.group, clusterview.GroupUnknown)
	}
	return node
}

// rememberIncarnation also forgets the drain of an earlier incarnation, because a new process is not drained.
func (c *Cluster) rememberIncarnation(id, incarnation string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	state := c.stateLocked(id)
	state.incarnation = incarnation
	if state.drainedAs != incarnation {
		state.drained = false
	}
}

// countsAsLeader remembers a node's answer, and reports whether the node must be taken for a leader. Without an
// answer, the previous one decides. A node that has never answered counts as a leader.
func (c *Cluster) countsAsLeader(id string, role roleAnswer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	state := c.stateLocked(id)
	if role.unknown == nil {
		state.follows = !role.leads
	}
	return !state.follows
}

func (a *nodeAnswers) addReadiness(notReady error) {
	if notReady != nil {
		a.node.Wrong = append(a.node.Wrong, "it is not ready: "+notReady.Error())
		a.failures[probed.Ready] = notReady
	}
}

func (a *nodeAnswers) addVersion(version string, err error) {
	if err != nil {
		a.node.Wrong = append(a.node.Wrong, "its version is not known: "+err.Error())
		a.failures[probed.Version] = err
		return
	}
	a.node.Version = clip.To(version, maxVersion)
}

func (a *nodeAnswers) addGroup(group string, err error) {
	if err != nil {
		a.node.Wrong = append(a.node.Wrong, err.Error())
		a.failures[probed.Group] = err
		return
	}
	a.node.Group = group
}

func (a *nodeAnswers) addRole(role roleAnswer) {
	a.node.SystemRole = role.systemRole
	if role.hasNoSuccessor {
		a.node.MetaVoter = false // The runner would wait for a handover that cannot come.
	}
	if role.probeCannotRun {
		a.node.RoleError = role.unknown.Error()
	}

	switch {
	case role.unknown != nil:
		a.failures[probed.Leader] = role.unknown
	case role.leads:
		a.node.Role = clusterview.RoleLeader
	default:
		a.node.Role = clusterview.RoleFollower
	}
}
