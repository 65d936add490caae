package monitor

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/node/rules/finding"
	"tidal/node/rules/trial"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
	"tidal/roll/reports"
)

// kindUnknown is the kind of a finding that a probe or the journal gives no answer. tidal's own
// clusters have no such finding.
const kindUnknown = "unknown"

// kindRecipe is the kind of the warning that a recipe has the unsafe rules of an earlier release.
const kindRecipe = "recipe"

// kindLayout is the kind of the warning that a stop would cause an outage or a loss although nothing is
// damaged, for example because a stream has only one replica.
const kindLayout = "layout"

// kindOutdated is the kind of the warning that nodes need a restart in order to apply a change.
const kindOutdated = "outdated"

// kindUnlisted is the kind of the finding that the recipe lacks a member of the cluster.
const kindUnlisted = "unlisted"

// kindRoute is the kind of the finding that a request through the applications' address fails.
const kindRoute = "route"

// kindLoss is the kind of the finding that a node still lacks what it has lost in an aborted roll.
const kindLoss = "loss"

// kindHold is the kind of the finding that a roll holds the clients of the poolers.
const kindHold = "hold"

// Report is one look at a generic cluster. It is the JSON of `tidal status` and `tidal top`, and
// its last three fields mean the same as for tidal's clusters.
type Report struct {
	probed.Cluster

	Kind     string        `json:"kind"`
	Roll     *api.Roll     `json:"roll,omitempty"` // It is set while a roll is running or paused.
	Problems []string      `json:"problems"`
	Findings []api.Finding `json:"findings"`
	Degraded bool          `json:"degraded"`

	journalErr    error
	pausedPoolers []api.Finding
	losses        []roll.EarlierLoss
	recipeWarning string
	target        contexts.Target
}

// Unreachable returns an error if every node is silent, because the fault is then probably on this machine.
// It also returns one if the only answers come from nodes that the profile cannot judge.
func (r *Report) Unreachable() error {
	at := slices.IndexFunc(r.Nodes, func(n probed.Node) bool { return n.Unsupported != "" })
	if at >= 0 && !slices.ContainsFunc(r.Nodes, func(n probed.Node) bool { return n.Reachable }) {
		return &recipe.UnsupportedError{Why: r.Nodes[at].Unsupported}
	}
	if slices.ContainsFunc(r.Nodes, func(n probed.Node) bool { return !n.IsSilent() }) {
		return nil
	}
	return recipe.NewSilentError(len(r.Nodes), r.Nodes[0].Why, r.Nodes[0].Silence)
}

// NodesInHand returns the journal's records of the nodes that a running roll is working on.
func (r *Report) NodesInHand() []api.RollNode {
	if r.Roll == nil || r.Roll.Status != api.RollRunning {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Roll.Nodes), func(n api.RollNode) bool { return roll.State(n.State) == roll.StateDone })
}

// reserveForRoll forbids all stops while a roll runs, because it may stop a node at any moment.
func (r *Report) reserveForRoll() {
	if r.Roll == nil || r.Roll.Status != api.RollRunning {
		return
	}
	reason := "a roll is running"
	hasDrained := false
	for _, record := range r.NodesInHand() {
		reason = "the roll is at " + record.Node
		hasDrained = hasDrained || wasDrained(record)
	}
	for i := range r.Nodes {
		n := &r.Nodes[i]
		if n.Unsafe && !hasDrained {
			continue // The roll waits for this, and has not caused it by a switchover.
		}
		n.MayStop = new(false)
		n.WhyNotStop = reason
		n.Unsafe = false
		n.NeedsConsent = false
	}
}

// forbidStopsAfterHarm forbids all stops while a roll is paused because a restart has done harm. The next restart would
// probably do the same.
func (r *Report) forbidStopsAfterHarm() {
	if r.Roll == nil || r.Roll.Status != api.RollPaused || !trial.HasFoundHarm(r.Roll.Report) {
		return
	}

	reason := fmt.Sprintf("roll %d has lost writes", r.Roll.ID)
	if node := trial.FailedNode(r.Roll.Report); node != "" {
		reason = fmt.Sprintf("roll %d has failed at %s", r.Roll.ID, node)
	}
	for i := range r.Nodes {
		if n := &r.Nodes[i]; n.MayStop != nil && *n.MayStop {
			n.MayStop = new(false)
			n.WhyNotStop = reason
		}
	}
}

// forbidStopsBesideLosses does what roll.CheckEarlierLosses would do to a roll of each node.
func (r *Report) forbidStopsBesideLosses() {
	for i := range r.Nodes {
		n := &r.Nodes[i]
		alone := plans.Plan{Nodes: []plans.Planned{{Node: n.Node}}}
		isBlocked := len(checks.Blocked(roll.CheckEarlierLosses(&alone, r.losses))) > 0
		if isBlocked && n.MayStop != nil && *n.MayStop {
			n.MayStop = new(false)
			n.WhyNotStop = r.losses[0].Node + " has failed its comparison"
		}
	}
}

func wasDrained(record api.RollNode) bool {
	return slices.ContainsFunc(record.Steps, func(s api.RollStep) bool { return roll.State(s.State) != roll.StateCheck })
}

// excuseRestarts marks the nodes that are out of service because a running roll wants that.
func (r *Report) excuseRestarts() {
	for _, record := range r.NodesInHand() {
		_, isAbandoned := r.Roll.Alone()
		at := slices.IndexFunc(r.Nodes, func(n probed.Node) bool { return n.Node == record.Node })
		if isAbandoned || !wasDrained(record) || at < 0 {
			continue
		}
		if n := &r.Nodes[at]; n.State != probed.Serving || len(n.Unknown) > 0 {
			n.State = probed.Restarting
		}
	}
}

// addFindings lists what is wrong: first what is severe, then what degrades the cluster, then advice.
func (r *Report) addFindings() {
	r.Findings = append([]api.Finding{}, r.clusterFindings()...)
	for i := range r.Nodes {
		r.Findings = append(r.Findings, r.nodeFindings(&r.Nodes[i])...)
	}
	r.Findings = append(r.Findings, r.probeFindings()...)
	r.blameExpiredClientCertificate()
	r.Findings = append(r.Findings, r.outdatedFindings()...)
	r.Findings = append(r.Findings, r.changeFindings()...)
	r.Findings = append(r.Findings, r.rollFindings()...)
	r.Findings = append(r.Findings, r.pausedPoolers...)
	for _, loss := range r.losses {
		r.Findings = append(r.Findings, api.Finding{Kind: kindLoss, Node: loss.Node, Text: loss.Text + "; " + roll.EarlierLossHint})
	}
	for _, warning := range UnlistedWarnings(r.target, r.Unlisted) {
		r.Findings = append(r.Findings, api.Finding{Kind: kindUnlisted, Text: warning})
	}
	if r.recipeWarning != "" {
		r.Findings = append(r.Findings, api.Finding{Kind: kindRecipe, Planned: true, Text: r.recipeWarning})
	}
	slices.SortStableFunc(r.Findings, func(a, b api.Finding) int { return cmp.Compare(weight(b), weight(a)) })
	// A hold comes first, because it explains the other findings of those seconds.
	r.Findings = slices.Insert(r.Findings, 0, r.holdFindings()...)

	r.Problems = []string{}
	for _, f := range r.Findings {
		if !f.Planned {
			r.Problems = append(r.Problems, f.Text)
		}
	}
	r.Degraded = api.Degraded(r.Findings)
}

func weight(f api.Finding) int {
	switch {
	case f.Severe:
		return 2
	case f.Planned:
		return 0
	}
	return 1
}

// HasLostQuorum reports whether so many nodes have failed that the cluster cannot serve.
func (r *Report) HasLostQuorum() bool { return len(r.Nodes)-r.failedCount() < r.Quorum }

func (r *Report) failedCount() int {
	count := 0
	for _, n := range r.Nodes {
		if n.State == probed.Down || n.State == probed.NotReady {
			count++
		}
	}

	return count
}

func (r *Report) clusterFindings() []api.Finding {
	followers := 0
	alarm := ""
	for _, n := range r.Nodes {
		alarm = cmp.Or(alarm, n.Alarm)
		// A built-in profile, which sets SystemRole, knows whether its system needs a leader.
		if n.Role == clusterview.RoleFollower && n.SystemRole == "" {
			followers++
		}
	}

	var out []api.Finding
	if r.HasLostQuorum() {
		text := fmt.Sprintf("the quorum is lost: %d of %d nodes are ready, and the quorum is %d", r.Serving(), len(r.Nodes), r.Quorum)
		// A quorum of one is the recipe's rule for a stop, and not the system's own, which may need more nodes.
		if r.Quorum == 1 {
			text = "the quorum is lost: no node is ready"
		}
		out = append(out, api.Finding{Kind: finding.AtRisk, Severe: true, Text: text})
	}
	if r.failedCount() > 0 && r.CanLose != nil && *r.CanLose == 0 {
		out = append(out, api.Finding{Kind: finding.AtRisk, Text: "one more node failure can stop writes"})
	}
	if alarm != "" {
		out = append(out, api.Finding{Kind: finding.AtRisk, Severe: true, Text: alarm})
	}
	// A request that waits in a hold has not failed.
	if r.RouteFailure != "" && len(r.holdFindings()) == 0 {
		out = append(out, api.Finding{Kind: kindRoute, Severe: true, Text: r.RouteFailure})
	}
	if followers == len(r.Nodes) {
		// As in a plan, this only warns. For example, a healthy NATS without streams has no leader.
		out = append(out, api.Finding{Kind: finding.NoLeader, Planned: true, Text: "the probe leader finds no node that leads"})
	}
	return out
}

func (r *Report) nodeFindings(n *probed.Node) []api.Finding {
	var out []api.Finding
	add := func(f api.Finding, text string) {
		f.Node = n.Node
		f.Text = "node " + n.Node + " " + text
		out = append(out, f)
	}
	switch n.State {
	case probed.Down:
		add(api.Finding{Kind: finding.NodeDown, Severe: true}, "is down: "+n.Why)
	case probed.Stale:
		add(api.Finding{Kind: finding.NotReady}, "does not answer: "+n.Why)
	case probed.NotReady:
		add(api.Finding{Kind: finding.NotReady}, "is not ready: "+n.Why)
	case probed.Restarting:
		add(api.Finding{Kind: "restart", Planned: true}, "restarts")
	case probed.Serving, probed.Asking, probed.Unknown:
	}
	switch {
	case n.Expires == nil:
	case r.Time.After(*n.Expires):
		add(api.Finding{Kind: finding.NodeCert, Severe: true}, "serves a certificate that expired at "+r.expiryText(n))
	case n.ExpiresSoon:
		add(api.Finding{Kind: finding.NodeCert, Planned: true}, "serves a certificate that expires at "+r.expiryText(n))
	}
	return out
}

// expiryText returns the time at which a node's first certificate ends. For a port between members, which
// the recipe may not mention, it adds that port and the way on.
func (r *Report) expiryText(n *probed.Node) string {
	text := n.Expires.Format(time.RFC3339)
	if n.ExpiringMemberPort == "" {
		return text
	}
	return fmt.Sprintf("%s, to the other members at %s; `tidal certs renew --cluster %s` renews it, with tls.sign under your own authority",
		text, n.ExpiringMemberPort, shelltext.Quote(r.Name))
}

// probeFindings reports the probes that give no answer, and the refusals of the probe safe. Nodes
// with the same cause share a finding, because a missing program affects them all.
func (r *Report) probeFindings() []api.Finding {
	type cause struct {
		kind, before, after string
		isWarning           bool
	}
	nodesByCause := map[cause][]string{}
	for _, n := range r.Nodes {
		if n.State == probed.Restarting {
			continue
		}
		for probe, why := range n.Unknown {
			key := cause{kind: kindUnknown, before: "the probe " + string(probe) + " of ", after: " fails: " + why}
			if probe == probed.MemberPorts {
				key.before = "the certificate between members of "
				key.after = " is unknown: " + why + `; if this machine cannot reach that port, set the value check_member_ports to "false"`
				key.isWarning = true
			}
			nodesByCause[key] = append(nodesByCause[key], n.Node)
		}
		if n.Unsafe {
			key := cause{kind: finding.AtRisk, after: " may not stop: " + n.WhyNotStop}
			nodesByCause[key] = append(nodesByCause[key], n.Node)
		}
		if n.NeedsConsent {
			key := cause{kind: kindLayout, isWarning: true, after: " may stop only if you accept that " + n.WhyNotStop}
			nodesByCause[key] = append(nodesByCause[key], n.Node)
		}
	}

	var out []api.Finding
	for key, nodes := range nodesByCause {
		f := api.Finding{Kind: key.kind, Planned: key.isWarning, Text: key.before + plural.Count(len(nodes), "node") + key.after}
		if len(nodes) == 1 {
			f.Node = nodes[0]
			f.Text = key.before + "node " + f.Node + key.after
		}
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b api.Finding) int { return strings.Compare(a.Text, b.Text) })
	return out
}

func (r *Report) rollFindings() []api.Finding {
	if r.journalErr != nil {
		return []api.Finding{{Kind: kindUnknown, Planned: true, Text: "it is unknown whether a roll is under way: " + r.journalErr.Error()}}
	}
	if r.Roll == nil {
		return nil
	}
	if r.Roll.Status == api.RollPaused {
		text := fmt.Sprintf("roll %d is paused: %s; %s", r.Roll.ID, r.Roll.Why, r.wayOnAfterPause())
		return []api.Finding{{Kind: finding.RollPaused, Planned: !trial.HasFoundHarm(r.Roll.Report), Text: text}}
	}
	if _, isAbandoned := r.Roll.Alone(); isAbandoned {
		text := fmt.Sprintf("roll %d stands still: its operator %s is gone; %s", r.Roll.ID, r.Roll.By, r.resumeCommand())
		return []api.Finding{{Kind: finding.RollAbandoned, Planned: true, Text: text}}
	}
	return nil
}

// isMoving reports whether an operator is running a roll.
func isMoving(open *api.Roll) bool {
	_, isAbandoned := open.Alone()
	return open.Status == api.RollRunning && !isAbandoned
}

// holdFindings shows a hold while it lasts.
func (r *Report) holdFindings() []api.Finding {
	for _, record := range r.NodesInHand() {
		if roll.HandoverOf(record.Data).HoldsPoolers && isMoving(r.Roll) {
			text := "the poolers hold their clients while node " + record.Node + " hands over"
			return []api.Finding{{Kind: kindHold, Node: record.Node, Planned: true, Text: text}}
		}
	}
	return nil
}

// outdatedFindings returns one warning for all nodes that are outdated for the same reason.
func (r *Report) outdatedFindings() []api.Finding {
	applyByRoll := "`tidal roll --cluster " + shelltext.Quote(r.Name) + " --if outdated` applies the change"
	nodesByText := map[string][]string{}
	for _, n := range r.Nodes {
		if n.Outdated != "" {
			text := n.Outdated + ". " + cmp.Or(n.Procedure, applyByRoll)
			nodesByText[text] = append(nodesByText[text], n.Node)
		}
	}

	var out []api.Finding
	for _, text := range slices.Sorted(maps.Keys(nodesByText)) {
		nodes := nodesByText[text]
		f := api.Finding{Kind: kindOutdated, Planned: true, Text: "nodes " + strings.Join(nodes, ", ") + " are outdated: " + text}
		if len(nodes) == 1 {
			f.Node = nodes[0]
			f.Text = "node " + f.Node + " is outdated: " + text
		}
		out = append(out, f)
	}
	return out
}

// wayOnAfterPause names the next commands. After a failure, a resume alone would only pause again.
func (r *Report) wayOnAfterPause() string {
	lastRun, _ := reports.Of(r.Roll) // Without a report, the cause of the pause is unknown.
	if lastRun == nil || !lastRun.Failed {
		return r.resumeCommand()
	}

	return "follow the hint of `tidal roll status --cluster " + shelltext.Quote(r.Name) + "`; if that lets the roll go on, run " + r.resumeCommand()
}

func (r *Report) resumeCommand() string {
	cluster := r.Name
	var plan plans.Plan
	if json.Unmarshal(r.Roll.Plan, &plan) == nil && plan.PartOf != nil {
		cluster = plan.PartOf.Cluster
	}
	return "tidal roll resume --cluster " + shelltext.Quote(cluster)
}

// checkNotLockedOut fails if no node answers while the recipe's own certificate has expired. The nodes are not known
// to be down then.
func (r *Report) checkNotLockedOut() error {
	anyAnswers := slices.ContainsFunc(r.Nodes, func(n probed.Node) bool { return !n.IsSilent() })
	expiry := expiryOfClientCertificate(r.target)
	if anyAnswers || expiry == nil {
		return nil
	}

	err := fmt.Errorf("%w; no node answers tidal, so their state is unknown", expiry)
	return fault.WithHint(fault.WithCode(fault.Auth, err), contexts.HintOf(r.Unreachable()))
}

// blameExpiredClientCertificate adds that finding. If it may explain every silence, it replaces the others.
func (r *Report) blameExpiredClientCertificate() {
	if lockedOut := r.checkNotLockedOut(); lockedOut != nil {
		r.Findings = []api.Finding{{Kind: kindUnknown, Severe: true, Text: lockedOut.Error()}}
		return
	}
	if expiry := expiryOfClientCertificate(r.target); expiry != nil {
		r.Findings = append(r.Findings, api.Finding{Kind: kindUnknown, Planned: true, Text: expiry.Error()})
	}
}

// expiryOfClientCertificate returns an error if the certificate with which tidal connects has expired.
func expiryOfClientCertificate(t contexts.Target) error {
	own, err := pki.ReadCert(t.Cert)
	if err != nil || time.Now().Before(own.NotAfter) {
		return nil //nolint:nilerr // A recipe needs no certificate, and Open reports one that cannot be read.
	}
	return fmt.Errorf("the recipe's client certificate has expired: %s was valid until %s", t.Cert, own.NotAfter.Format(time.RFC3339))
}
