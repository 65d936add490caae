package recipe

import (
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/recipe/probed"
)

const (
	// overdueAfter limits how much longer a probe may take than it took the last time. After that, its
	// previous answer counts as out of date.
	overdueAfter = 3 * time.Second
	// certificateMargin is the remaining validity below which a certificate is reported as expiring
	// soon. For a short-lived certificate, the margin is a fifth of its lifetime instead.
	certificateMargin = 14 * 24 * time.Hour
)

// isOverdue reports whether the probe has been running for so long that its previous answer is out
// of date. pause is the normal time between an answer and the probe's next run.
func (r *reading[T]) isOverdue(pause time.Duration) bool {
	usualTime := r.answered.Sub(r.asked)
	return r.running && !r.answered.IsZero() && time.Since(r.answered) > pause+usualTime+overdueAfter
}

func (r *reading[T]) ageText() string {
	return fmt.Sprintf("its last answer is %s old", time.Since(r.answered).Round(time.Second))
}

// Snapshot returns the latest answers. It runs no probe.
func (s *Survey) Snapshot() probed.Cluster {
	s.mu.Lock()
	defer s.mu.Unlock()

	config := s.cluster.Config
	view := s.viewLocked()
	out := probed.Cluster{Name: config.Name, Time: view.At.UTC(), Quorum: view.Quorum, LagUnit: config.lagUnit}
	out.Unlisted = s.mu.unlisted.value
	for i := range s.mu.nodes {
		out.Nodes = append(out.Nodes, s.mu.nodes[i].describe(s.interval))
	}

	for i := range out.Nodes {
		node := &out.Nodes[i]
		blocking := s.blockingChecks(view, node.Node)
		switch {
		case isUncertain(node.State):
			node.WhyNotStop = node.Why
		case !node.Reachable: // It may be serving, and be unreachable only from this machine.
			node.WhyNotStop = "no answer"
		case len(blocking) > 0:
			explainBlock(node, blocking[0], out.Nodes)
		case !config.hasSafe():
			node.MayStop = new(true)
		default:
			s.addSafeLocked(node, &s.mu.nodes[i].safe)
		}
		s.addPlanLocked(node, &s.mu.nodes[i].plan)
		if node.Reachable && !s.mu.nodes[i].changes.answered.IsZero() {
			addPending(node, &s.mu.nodes[i].changes.value)
		}
	}

	if failure := s.mu.route.err; failure != nil {
		out.RouteFailure = failure.Error()
		forbidRoutineStops(out.Nodes, "the applications' route fails")
	}

	out.CanLose = s.canLoseLocked(&out)
	return out
}

// forbidRoutineStops takes back the permission to stop a node that serves. The restart of any other may be the repair.
func forbidRoutineStops(nodes []probed.Node, reason string) {
	for i := range nodes {
		if n := &nodes[i]; n.State == probed.Serving && n.MayStop != nil && *n.MayStop {
			n.MayStop = new(false)
			n.WhyNotStop = reason
		}
	}
}

func isUncertain(state probed.State) bool {
	return slices.Contains([]probed.State{probed.Asking, probed.Stale, probed.Unknown}, state)
}

// viewLocked builds a view from the latest answers, so that the checks of a roll can run on it. A
// node whose answer is out of date counts as silent.
func (s *Survey) viewLocked() *clusterview.View {
	config := s.cluster.Config
	view := &clusterview.View{Kind: clusterview.KindGeneric, Profile: config.profileName, At: time.Now()}
	for i := range s.mu.nodes {
		state := &s.mu.nodes[i].state
		node := state.value.node
		if state.isOverdue(s.interval) {
			node.Silent = state.ageText()
		}
		view.Nodes = append(view.Nodes, node)
	}
	view.Quorum = config.quorumAmong(view.Nodes)
	return view
}

func (s *Survey) blockingChecks(view *clusterview.View, id string) []checks.Check {
	question := checks.Question{Nodes: []string{id}, MaxUnavailable: s.maxUnavailable, AllowUnavailable: s.Accepted.AllowUnavailable}
	return checks.Blocked(checks.BeforeStop(view, question))
}

// explainBlock sets node.MayStop and node.WhyNotStop from a check that blocks the node's stop. If
// another node is the cause, the text only names that node and its state, because its own row in
// the output has the details.
func explainBlock(node *probed.Node, check checks.Check, all []probed.Node) {
	node.WhyNotStop = check.Detail
	// This check blocks only if the leader probe cannot run, so it is unknown whether the node may
	// stop.
	if check.Name == checks.Leader {
		return
	}
	node.MayStop = new(false)
	at := slices.IndexFunc(all, func(other probed.Node) bool { return other.Node != node.Node && other.State != probed.Serving })
	switch {
	case at < 0 || check.Name == checks.Groups:
	case all[at].IsBarred: // A roll from this machine gets no answer either, and refuses.
		node.WhyNotStop = "no answer from " + all[at].Node
	case isUncertain(all[at].State):
		node.MayStop = nil
		node.WhyNotStop = "no answer about " + all[at].Node
	case all[at].State == probed.Down:
		node.WhyNotStop = all[at].Node + " is down"
	default:
		node.WhyNotStop = all[at].Node + " is not ready"
	}
}

func (s *Survey) addSafeLocked(node *probed.Node, safe *reading[system.Effects]) {
	harm := worstHarmText(&safe.value, s.Accepted)
	_, unanswered := errors.AsType[noAnswerError](safe.err)
	switch {
	case safe.asked.Before(s.mu.changed):
		node.WhyNotStop = "asking"
	case safe.isOverdue(max(s.interval, safeInterval)):
		node.WhyNotStop = safe.ageText()
	case unanswered:
		node.WhyNotStop = safe.err.Error()
		node.Unknown[probed.Safe] = node.WhyNotStop
	case safe.err != nil:
		node.MayStop = new(false)
		node.WhyNotStop = safe.err.Error()
		node.Unsafe = true
	case harm != "":
		node.MayStop = new(false)
		node.WhyNotStop = harm
		node.NeedsConsent = true
	default:
		node.MayStop = new(true)
	}
}

// addPlanLocked takes back the permission to stop a node unless its plan has passed. A refusal raises no alarm, because it
// may concern only this machine, such as a monitor that has no key for ssh.
func (s *Survey) addPlanLocked(node *probed.Node, plan *reading[[]checks.Check]) {
	isPermitted := node.MayStop != nil && *node.MayStop
	if s.CheckStop == nil || !isPermitted {
		return
	}

	blocking := checks.Blocked(plan.value)
	switch {
	case plan.asked.Before(s.mu.changed):
		node.MayStop = nil
		node.WhyNotStop = "asking"
	case len(blocking) > 0:
		node.MayStop = new(false)
		node.WhyNotStop = blocking[0].Detail
	}
}

// describe returns all that is known of a node, except whether it may stop.
func (n *surveyedNode) describe(interval time.Duration) probed.Node {
	node := &n.state.value.node
	out := probed.Node{
		Node:        node.ID,
		Reachable:   node.Live(),
		Address:     node.Address,
		Zone:        node.Zone,
		Group:       node.Group,
		Version:     node.Version,
		SystemRole:  node.SystemRole,
		Incarnation: node.Incarnation,
		Alarm:       n.state.value.alarm,
		Database:    n.state.value.database,
		Silence:     n.state.value.failures[probed.Incarnation],
		Unsupported: n.state.value.unsupportedMode(),
		Unknown:     map[probed.Probe]string{},
	}

	if n.state.answered.IsZero() {
		out.State = probed.Asking
		out.Why = "it has not answered yet"
		return out
	}

	out.Age = time.Since(n.state.answered)
	if node.Role != clusterview.RoleUnknown {
		out.Role = node.Role
	}
	for probe, err := range n.state.value.failures {
		silence, _ := errors.AsType[noAnswerError](err)
		tellsTheState := probe == probed.Incarnation || probe == probed.Ready
		isBarred := probe == probed.Incarnation && saysNothingOfNode(err)
		out.IsBarred = out.IsBarred || isBarred
		if silence.cannotRun || isBarred || !tellsTheState {
			out.Unknown[probe] = err.Error()
		}
	}

	out.State, out.Why = n.condition(out.Unknown, interval)
	n.addLag(&out, interval)
	n.addCertificate(&out)
	n.addMemberCertificate(&out)
	n.addOutdated(&out)
	return out
}

func (n *surveyedNode) addOutdated(out *probed.Node) {
	switch {
	case !out.Reachable || n.outdated.answered.IsZero():
	case n.outdated.err != nil:
		out.Unknown[probed.Outdated] = n.outdated.err.Error()
	default:
		out.Outdated = n.outdated.value.Why
		out.Procedure = n.outdated.value.Procedure
	}
}

func (n *surveyedNode) condition(unknown map[probed.Probe]string, interval time.Duration) (_ probed.State, why string) {
	answers := &n.state.value
	switch cause := unknown[probed.Incarnation] + unknown[probed.Ready]; {
	case cause != "":
		return probed.Unknown, cause
	case !answers.node.Live():
		return probed.Down, answers.failures[probed.Incarnation].Error()
	case n.state.isOverdue(interval):
		return probed.Stale, n.state.ageText()
	case answers.failures[probed.Ready] != nil:
		return probed.NotReady, answers.failures[probed.Ready].Error()
	case !answers.node.Ready():
		return probed.NotReady, answers.node.Wrong[0]
	}
	return probed.Serving, ""
}

func (n *surveyedNode) addLag(out *probed.Node, interval time.Duration) {
	switch {
	case !out.Reachable || n.lag.answered.IsZero():
	case n.lag.err != nil:
		out.Unknown[probed.Lag] = n.lag.err.Error()
	case n.lag.isOverdue(interval):
		out.Unknown[probed.Lag] = n.lag.ageText()
	case !math.IsNaN(n.lag.value):
		out.Lag = new(n.lag.value)
	}
}

func (n *surveyedNode) addCertificate(out *probed.Node) {
	switch certificate := n.certificate.value; {
	case n.certificate.answered.IsZero():
	case certificate != nil:
		out.Expires = &certificate.NotAfter
		out.ExpiresSoon = expiresWithin(certificate, certificateMargin)
	case out.Reachable:
		out.Unknown[probed.Certificate] = n.certificate.err.Error()
	}
}

// addMemberCertificate completes what addCertificate has found with the ports between members.
func (n *surveyedNode) addMemberCertificate(out *probed.Node) {
	if !out.Reachable || n.memberPorts.answered.IsZero() {
		return
	}
	look := &n.memberPorts.value
	if look.unknown != nil {
		out.Unknown[probed.MemberPorts] = look.unknown.Error()
	}
	if look.firstToExpire == nil {
		return
	}

	out.ExpiresSoon = out.ExpiresSoon || look.expiresWithin(certificateMargin)
	if out.Expires == nil || !look.firstToExpire.NotAfter.After(*out.Expires) {
		out.Expires = &look.firstToExpire.NotAfter
		out.ExpiringMemberPort = look.address
	}
}

// expiresWithin reports whether a certificate ends within margin, and is also in the last fifth of its life.
func expiresWithin(certificate *x509.Certificate, margin time.Duration) bool {
	lifetime := certificate.NotAfter.Sub(certificate.NotBefore)
	return time.Until(certificate.NotAfter) < min(margin, lifetime/5)
}

// The rest of this file counts the further failures that a cluster would survive.

// groupCensus counts the nodes of a group that take part in its quorum.
type groupCensus struct{ serving, needed int }

// canLoseLocked returns probed.Cluster.CanLose.
func (s *Survey) canLoseLocked(cluster *probed.Cluster) *int {
	// A node that needs consent has something that no other node has. That holds also if the operator's file gives it.
	isBeyondCounting := func(n probed.Node) bool { return isUncertain(n.State) || n.NeedsConsent }
	hasAcceptedOutage := func(n surveyedNode) bool { return s.Accepted.AllowUnavailable && len(n.safe.value.Outages) > 0 }
	if len(cluster.Unlisted) > 0 || slices.ContainsFunc(cluster.Nodes, isBeyondCounting) || slices.ContainsFunc(s.mu.nodes, hasAcceptedOutage) {
		return nil
	}

	config := s.cluster.Config
	quorumDecides := config.quorumIsMajority || !config.ready.builtIn

	groups := map[string]groupCensus{}
	for i, node := range cluster.Nodes {
		answers := &s.mu.nodes[i].state.value
		if answers.node.OutsideQuorum {
			continue
		}

		census := groups[node.Group]
		if node.State == probed.Serving {
			census.serving++
		}

		census.needed = max(census.needed, answers.nodesNeeded)
		if quorumDecides && node.Group == "" {
			census.needed = cluster.Quorum
		}
		groups[node.Group] = census
	}

	return fewestSpareNodes(groups)
}

// fewestSpareNodes returns the spare nodes of the weakest group, or nil.
func fewestSpareNodes(groups map[string]groupCensus) *int {
	var spares []int
	hasSilentGroup := false

	for _, census := range groups {
		switch {
		case census.serving == 0:
			hasSilentGroup = true
		case census.needed == 0 || census.serving < census.needed:
			return nil
		default:
			spares = append(spares, census.serving-census.needed)
		}
	}
	if len(spares) == 0 {
		return nil
	}

	// A node that is down may not have told its group. If no other group misses it, its whole group may be gone.
	fewest := slices.Min(spares)
	if hasSilentGroup && fewest > 0 {
		return nil
	}

	return &fewest
}
