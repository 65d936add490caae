package nodes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/sleep"
	"tidal/roll"
)

const (
	safeTimeout = time.Hour       // the default: the other machines may reboot first
	maxBackoff  = 2 * time.Second // before an attempt to claim, so that contenders seldom collide
)

// admit makes one step of `drain --safe`. It returns what the stop waits for, or "" once the node may stop.
//
// The checks must pass in a linearizable view that shows the node's own drain. Of two contenders, at least one therefore
// sees the drain of the other, and yields. A roll checks after its claim too. The admitted node then keeps all others
// out: first by its claim, and from its stop by not being ready.
func (d *drain) admit(ctx context.Context) (string, error) {
	if d.order.Epoch == 0 {
		sleep.For(ctx, rand.N(maxBackoff)) //nolint:gosec // no secret
	}
	cluster := roll.Tidal{Client: d.cl}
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
	return "", nil
}
