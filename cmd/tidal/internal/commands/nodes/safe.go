package nodes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"tidal/cmd/tidal/internal/harm"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/sleep"
	"tidal/roll"
)

const (
	safeTimeout = time.Hour       // the default: the other machines may reboot first
	maxBackoff  = 2 * time.Second // between two attempts to claim, so that contenders seldom collide twice
)

// contend is admit with a random pause after each step that leaves the node without a claim.
func (d *drain) contend(ctx context.Context) (string, error) {
	waitsFor, err := d.admit(ctx)
	if err == nil && d.order.Epoch == 0 {
		sleep.For(ctx, rand.N(maxBackoff)) //nolint:gosec // no secret
	}
	return waitsFor, err
}

// admit makes one step of `drain --safe`. It returns what the stop waits for, or "" once the node may stop.
//
// The checks must pass in a linearizable view that shows the node's own drain. Of two contenders, at least one therefore
// sees the drain of the other, and yields. A roll checks after its claim too. The admitted node then keeps all others
// out: first by its claim, and from its stop by not being ready.
func (d *drain) admit(ctx context.Context) (string, error) {
	cluster := &roll.Tidal{Client: d.cl}
	v, err := cluster.View(ctx)
	if err != nil {
		return "", err
	}
	n, known := v.Node(d.node)
	if !known {
		return "", api.NoNode(d.node)
	}
	if len(v.Nodes) < api.DefaultReplicas {
		return "", &shell.FinalError{Err: shell.WithCode(shell.ExitRefused, errors.New("with fewer than 3 nodes no stop is safe"))}
	}
	rolls, err := d.cl.Rolls(ctx)
	if err != nil {
		return "", err
	}
	if len(rolls) > 0 && rolls[0].Status.Open() {
		return fmt.Sprintf("roll %d is %s", rolls[0].ID, rolls[0].Status), d.release(ctx)
	}
	if !n.Live() {
		return "node " + d.node + " is down, so it cannot hold a claim", nil
	}
	if n.Claim == d.order.By {
		n.Claim = ""
	}
	blocked := roll.Blocked(roll.Checks(v, roll.Question{Nodes: []string{d.node}}))
	// The hand-over itself may block the checks of the tables for a moment, so a claim yields only to another node.
	if len(blocked) > 0 && (d.order.Epoch == 0 || blocked[0].Name == "budget") {
		return "a stop is not safe: " + blocked[0].Detail, d.release(ctx)
	}
	seen := d.order.Epoch != 0 && n.Draining && n.Incarnation == d.report.Incarnation.String()
	switch err = d.renew(ctx); {
	case err != nil:
		return "", claimError(err)
	case len(blocked) > 0:
		return "a stop is not safe: " + blocked[0].Detail, nil
	case !seen || n.Incarnation != d.report.Incarnation.String() || d.report.Owned > 0 || v.MetaLeader == d.node:
		return "node " + d.node + " hands over its tables", nil
	}
	return "", d.checkStart(ctx, cluster, n)
}

// checkStart returns a final error if the node could not start again.
func (d *drain) checkStart(ctx context.Context, cluster *roll.Tidal, n *roll.Node) error {
	c := harm.CheckStart(ctx, cluster, []roll.Node{*n}, roll.Options{})
	if c.Level == roll.Block {
		err := shell.WithCode(shell.ExitRefused, errors.New("it would not start again: "+c.Detail))
		return &shell.FinalError{Err: shell.WithHint(err, "correct the node's files, or drain it without --safe if the change is intended")}
	}
	if c.Level == roll.Warn {
		d.app.Notef("warning: %s", c.Detail)
	}
	return nil
}
