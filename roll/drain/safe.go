package drain

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
	"tidal/node/rules/quorum"
	"tidal/roll/await"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/impact"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// maxBackoff is the longest pause between two attempts to claim. Its random length keeps contenders from colliding twice.
const maxBackoff = 2 * time.Second

// AwaitSafe claims the node, and waits until it can be stopped without harm.
func (d *Drain) AwaitSafe(ctx context.Context, timeout time.Duration) error {
	return await.Work(ctx, d.Notes, timeout, d.contend)
}

// contend is admit with a random pause after each step that leaves the node without a claim.
func (d *Drain) contend(ctx context.Context) (string, error) {
	waitsFor, err := d.admit(ctx)
	if err == nil && d.Order.Epoch == 0 {
		sleep.For(ctx, rand.N(maxBackoff)) //nolint:gosec // no secret
	}
	return waitsFor, err
}

// admit makes one step of `drain --safe`. It returns what the stop waits for, or "" once the node may stop.
//
// The checks must pass in a linearizable view that shows the node's own drain. Of two contenders, at least one therefore
// sees the drain of the other, and yields. A roll checks after its claim too. The admitted node then keeps all others
// out: first by its claim, and from its stop by not being ready.
func (d *Drain) admit(ctx context.Context) (string, error) {
	cluster := &store.Cluster{Client: d.Client}
	v, err := cluster.View(ctx)
	if err != nil {
		return "", err
	}
	n, known := v.Node(d.Node)
	if !known {
		return "", api.NoNode(d.Node)
	}
	if len(v.Nodes) < api.DefaultReplicas {
		return "", &poll.FinalError{Err: fault.WithCode(fault.Refused, errors.New("with fewer than 3 nodes no stop is safe"))}
	}

	rolls, err := d.Client.Rolls(ctx)
	if err != nil {
		return "", err
	}
	if len(rolls) > 0 && rolls[0].Status.Open() {
		return fmt.Sprintf("roll %d is %s", rolls[0].ID, rolls[0].Status), d.Release(ctx)
	}

	if !n.Live() {
		return "node " + d.Node + " is down, so it cannot hold a claim", nil
	}

	// The node's own claim from an earlier step must not count as an obstacle.
	if n.Claim == d.Order.By {
		n.Claim = ""
	}

	obstacles, warnings := judgeSafeDrain(checks.BeforeStop(v, checks.Question{Nodes: []string{d.Node}}))
	aLinkIsBroken := slices.ContainsFunc(obstacles, func(c checks.Check) bool { return c.Name == checks.Links })
	linksAreOnProbation := d.probation.Observe(aLinkIsBroken, time.Now())
	if linksAreOnProbation && !aLinkIsBroken {
		obstacles = append(obstacles, checks.Check{Name: checks.Links, Level: checks.Block, Detail: quorum.ProbationNote})
	}

	claimed := d.Order.Epoch != 0

	// A drain that is blocked gives its claim up, so that it keeps no other node out. It keeps the claim only if its
	// own hand-over may be the cause of the obstacles.
	if len(obstacles) > 0 && (!claimed || slices.ContainsFunc(obstacles, outlastsHandOver)) {
		return "a stop is not safe: " + obstacles[0].Detail, d.Release(ctx)
	}

	viewShowsClaim := claimed && n.Draining && n.Incarnation == d.Report.Incarnation.String()
	switch err = d.Claim(ctx); {
	case err != nil:
		return "", ClaimError(err)
	case len(obstacles) > 0:
		return "a stop is not safe: " + obstacles[0].Detail, nil
	case !viewShowsClaim || !hasHandedOver(v, n, &d.Report):
		return describeHandOver(v, d.Node), nil
	}

	for _, c := range warnings {
		d.Notes.Notef("warning: %s", c.Detail)
	}
	return "", d.checkStart(ctx, cluster, n)
}

// judgeSafeDrain divides the checks that did not pass. Crashes of other nodes are only a warning for
// a roll, which may be what mends them. The stop of this node mends nothing there, so it waits.
func judgeSafeDrain(results []checks.Check) (obstacles, warnings []checks.Check) {
	for _, c := range results {
		switch {
		case c.Level == checks.OK:
		case c.Level == checks.Block || c.Name == checks.Crashes:
			obstacles = append(obstacles, c)
		default:
			warnings = append(warnings, c)
		}
	}
	return obstacles, warnings
}

// outlastsHandOver reports whether an obstacle is a reason to give up the claim. The checks of the
// tables are not, because the hand-over itself may block them for a moment.
func outlastsHandOver(obstacle checks.Check) bool {
	return slices.Contains([]string{checks.Budget, checks.Links, checks.Crashes}, obstacle.Name)
}

// hasHandedOver reports whether the run of the node that the view shows leads no group any more.
func hasHandedOver(v *clusterview.View, n *clusterview.Node, report *api.NodeReport) bool {
	sameRun := n.Incarnation == report.Incarnation.String()
	return sameRun && report.Owned == 0 && v.MetaLeader != n.ID
}

// describeHandOver says that a node hands over its tables, and names the nodes that have yet to take
// one. A hand-over that does not end is usually held up by such a node, for example by its slow disk.
func describeHandOver(v *clusterview.View, node string) string {
	var successors []string
	for i := range v.Tables {
		table := &v.Tables[i]
		awaitsSuccessor := table.Owner == node && table.Place != "" && table.Place != node
		if awaitsSuccessor && !slices.Contains(successors, table.Place) {
			successors = append(successors, table.Place)
		}
	}

	text := "node " + node + " hands over its tables"
	if len(successors) == 0 {
		return text
	}
	slices.Sort(successors)
	return text + ", and waits for " + strings.Join(successors, " and ") + " to take them"
}

// checkStart returns a final error if the node could not start again.
func (d *Drain) checkStart(ctx context.Context, cluster *store.Cluster, n *clusterview.Node) error {
	c := impact.CheckStart(ctx, cluster, []clusterview.Node{*n}, plans.Options{})
	if c.Level == checks.Block {
		err := fault.WithCode(fault.Refused, errors.New("it would not start again: "+c.Detail))
		return &poll.FinalError{Err: fault.WithHint(err, "correct the node's files, or drain it without --safe if the change is intended")}
	}
	if c.Level == checks.Warn {
		d.Notes.Notef("warning: %s", c.Detail)
	}
	return nil
}
