package recipe

import (
	"context"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/pending"
	"tidal/roll/recipe/probed"
	"tidal/roll/reports"
)

const (
	scheduleInterval    = 250 * time.Millisecond
	safeInterval        = 10 * time.Second
	certificateInterval = time.Minute
	// planInterval is long, because a plan logs in to the machines.
	planInterval = time.Minute
)

// Survey looks at a cluster without changing it. It runs only probes, and never a drain or a canary.
//
// It asks five questions about each node: its state, its lag, its certificate, whether it is outdated,
// and whether it is safe to stop. Each question has its own schedule, and is not asked again until it has been
// answered. Probes therefore never pile up, and one that hangs delays no other. Snapshot returns
// the latest answers at any time. A Survey is safe for concurrent use.
type Survey struct {
	// Accepted is what a roll would accept without a flag. Set it before the first probe.
	Accepted Consent
	// CheckStop returns the checks of a plan that stops only one node. It is asked once all else permits that stop. If it is
	// nil, the survey logs in to no machine, and MayStop leaves those checks out. Set it before the first probe.
	CheckStop func(ctx context.Context, v *clusterview.View, node string) []checks.Check

	cluster        *Cluster
	interval       time.Duration
	maxUnavailable int

	mu struct {
		sync.Mutex
		nodes    []surveyedNode
		unlisted reading[[]probed.Member]
		route    reading[struct{}]
		// changed is the time at which any node last changed its readiness, role or incarnation.
		// Answers of the probe "safe" from before that time no longer count.
		changed time.Time
	}
}

// Consent is the harm that the operator's file accepts for every roll. The fields are those of plans.Options.
type Consent struct {
	AllowUnavailable bool
	Disposable       []string
}

type surveyedNode struct {
	member      *member
	state       reading[nodeAnswers]
	lag         reading[float64]
	certificate reading[*x509.Certificate]
	memberPorts reading[memberCertificate]
	safe        reading[system.Effects]
	outdated    reading[reports.Outdated]
	plan        reading[[]checks.Check]
	changes     reading[pending.Look]
}

// reading holds the latest answer to one of the survey's questions about a node, such as its lag.
type reading[T any] struct {
	value    T
	err      error
	asked    time.Time // the start of the probe that gave this answer
	answered time.Time // the time of this answer, or zero if there is none yet
	running  bool
}

func (r *reading[T]) isDue(interval time.Duration) bool {
	return !r.running && time.Since(r.answered) >= interval
}

// refreshLocked runs a probe in the background, and stores its answer under the lock.
func (r *reading[T]) refreshLocked(tasks *sync.WaitGroup, lock sync.Locker, probe func() (T, error)) {
	r.running = true
	tasks.Go(func() {
		asked := time.Now()
		value, err := probe()
		lock.Lock()
		defer lock.Unlock()
		*r = reading[T]{value: value, err: err, asked: asked, answered: time.Now()}
	})
}

// Survey returns a new survey of the cluster, which has run no probe yet. interval is the pause
// that Survey.Run makes before it probes a node again. maxUnavailable is the number of nodes that
// may be down at once.
func (c *Cluster) Survey(interval time.Duration, maxUnavailable int) *Survey {
	s := &Survey{cluster: c, interval: interval, maxUnavailable: maxUnavailable}
	for i := range c.Config.members {
		n := surveyedNode{member: &c.Config.members[i]}
		n.state.value.node = clusterview.Node{ID: n.member.id, Address: n.member.vars["host"]}
		s.mu.nodes = append(s.mu.nodes, n)
	}
	return s
}

// Run keeps the answers current until ctx ends, and then waits for the probes to be killed.
func (s *Survey) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for ctx.Err() == nil {
		s.beginStates(ctx, &tasks, s.interval, nil)
		s.beginDetails(ctx, &tasks)
		s.beginPlans(ctx, &tasks)
		sleep.For(ctx, min(s.interval, scheduleInterval))
	}
}

// AskStates probes the readiness, role and version of the nodes in ids once, and waits for the
// answers. If ids is empty, it probes all nodes.
func (s *Survey) AskStates(ctx context.Context, ids []string) {
	var tasks sync.WaitGroup
	s.beginStates(ctx, &tasks, 0, ids)
	tasks.Wait()
}

// AskAll probes the state of every node, then its lag, its certificate and whether it is safe to
// stop. It waits for the answers.
func (s *Survey) AskAll(ctx context.Context) {
	s.AskStates(ctx, nil)
	var tasks sync.WaitGroup
	s.beginDetails(ctx, &tasks)
	tasks.Wait()

	s.beginPlans(ctx, &tasks)
	tasks.Wait()
}

func (s *Survey) beginStates(ctx context.Context, tasks *sync.WaitGroup, interval time.Duration, ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.mu.nodes {
		n := &s.mu.nodes[i]
		isWanted := len(ids) == 0 || slices.Contains(ids, n.member.id)
		if isWanted && n.state.isDue(interval) {
			n.state.refreshLocked(tasks, &s.mu, func() (nodeAnswers, error) { return s.probeState(ctx, n), nil })
		}
	}
}

// probeState probes the state of node n, and returns the answers. If the node has restarted, it
// discards the node's lag and certificate. If it has restarted or changed its readiness or role,
// the answers of the probe "safe" become invalid for all nodes.
func (s *Survey) probeState(ctx context.Context, n *surveyedNode) nodeAnswers {
	answers := s.cluster.lookAtNode(ctx, n.member)
	s.cluster.remember(answers.node)
	s.mu.Lock()
	defer s.mu.Unlock()
	before := &n.state.value.node
	now := &answers.node
	hasRestarted := now.Incarnation != before.Incarnation
	if hasRestarted {
		n.lag.answered = time.Time{}
		n.outdated.answered = time.Time{}
		n.changes.answered = time.Time{}
		n.certificate.answered = time.Time{}
		n.memberPorts.answered = time.Time{}
	}
	if hasRestarted || now.Ready() != before.Ready() || now.Role != before.Role {
		s.mu.changed = time.Now()
	}
	return answers
}

// beginDetails starts the probes for each node's certificate, for its lag, and for whether it is
// safe to stop, the search for members that the recipe lacks, and the request on the applications' route, if they
// are due. They run in the background, in tasks.
func (s *Survey) beginDetails(ctx context.Context, tasks *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()

	c := s.cluster
	view := s.viewLocked()
	anyNodeAnswers := slices.ContainsFunc(view.Nodes, func(n clusterview.Node) bool { return n.Live() })
	if anyNodeAnswers && s.mu.unlisted.isDue(max(s.interval, safeInterval)) {
		s.mu.unlisted.refreshLocked(tasks, &s.mu, func() ([]probed.Member, error) { return c.UnlistedMembers(ctx) })
	}
	if anyNodeAnswers && s.mu.route.isDue(s.routePauseLocked()) {
		s.mu.route.refreshLocked(tasks, &s.mu, func() (struct{}, error) { return struct{}{}, c.lookAtRoute(ctx) })
	}

	for i := range s.mu.nodes {
		n := &s.mu.nodes[i]
		// Fetch the certificate even from a node that seems to be down, because an expired
		// certificate may be the cause.
		mayServeCertificate := len(n.member.served) > 0 && !n.state.answered.IsZero() && !n.hangs(c.Config)
		if mayServeCertificate && n.certificate.isDue(n.certificatePause()) {
			n.certificate.refreshLocked(tasks, &s.mu, func() (*x509.Certificate, error) { return c.firstToExpire(ctx, n.member) })
		}
		if !n.state.value.node.Live() {
			continue
		}
		if n.memberPorts.isDue(safeInterval) {
			n.memberPorts.refreshLocked(tasks, &s.mu, func() (memberCertificate, error) { return c.memberCertificateOf(ctx, n.member), nil })
		}
		if !c.Config.lag.empty() && n.lag.isDue(s.interval) {
			n.lag.refreshLocked(tasks, &s.mu, func() (float64, error) { return c.sourcesOf(ctx, n.member.vars).lag() })
		}
		if c.KnowsOutdated() && n.outdated.isDue(max(s.interval, safeInterval)) {
			n.outdated.refreshLocked(tasks, &s.mu, func() (reports.Outdated, error) { return c.Outdated(ctx, n.member.id) })
		}
		// As in a roll, the probe "safe" runs only if all other checks pass.
		if s.safeIsDueLocked(n) && len(s.blockingChecks(view, n.member.id)) == 0 {
			n.safe.refreshLocked(tasks, &s.mu, func() (system.Effects, error) {
				return c.askSafe(ctx, n.member, system.Question{Nodes: []string{n.member.id}}, true)
			})
		}
	}
}

// beginPlans starts what logs in to the machines, if it is due: the look for pending changes, and CheckStop for the nodes
// whose stop nothing else forbids.
func (s *Survey) beginPlans(ctx context.Context, tasks *sync.WaitGroup) {
	if s.CheckStop == nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	view := s.viewLocked()
	for i := range s.mu.nodes {
		n := &s.mu.nodes[i]
		pause := max(s.interval, planInterval)
		if n.state.value.node.Live() && n.changes.isDue(pause) {
			n.changes.refreshLocked(tasks, &s.mu, func() (pending.Look, error) { return s.cluster.PendingChanges(ctx, n.member.id), nil })
		}

		if n.plan.asked.Before(s.mu.changed) {
			pause = s.interval
		}

		isSafe := !s.cluster.Config.hasSafe() || (n.safe.err == nil && !n.safe.asked.Before(s.mu.changed))
		if n.plan.isDue(pause) && isSafe && n.state.value.node.Live() && len(s.blockingChecks(view, n.member.id)) == 0 {
			n.plan.refreshLocked(tasks, &s.mu, func() ([]checks.Check, error) { return s.CheckStop(ctx, view, n.member.id), nil })
		}
	}
}

// routePauseLocked is short after a failure, so that the screen does not show that of a switchover for long.
func (s *Survey) routePauseLocked() time.Duration {
	if s.mu.route.err != nil {
		return s.interval
	}
	return max(s.interval, safeInterval)
}

func (s *Survey) safeIsDueLocked(n *surveyedNode) bool {
	pause := max(s.interval, safeInterval)
	if n.safe.asked.Before(s.mu.changed) {
		pause = s.interval
	}
	return s.cluster.Config.hasSafe() && n.safe.isDue(pause)
}

// hangs reports whether the node's last probe for its incarnation timed out. Fetching the
// certificate of such a node would only double the wait.
func (n *surveyedNode) hangs(c *Config) bool {
	isDown := n.state.value.failures[probed.Incarnation] != nil
	return isDown && n.state.answered.Sub(n.state.asked) >= c.probeLimit
}

func (n *surveyedNode) certificatePause() time.Duration {
	if n.certificate.err != nil {
		return safeInterval
	}
	return certificateInterval
}
