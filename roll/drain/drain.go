package drain

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
	"tidal/node/rules/quorum"
	"tidal/roll/await"
)

// Drain is a claim that a command holds.
type Drain struct {
	Client *client.Client
	Notes  phrase.Notes
	Node   string
	Order  api.NodeOrder
	// Report is the node's answer to the last order.
	Report api.NodeReport

	probation quorum.Probation // of the links, for a safe drain
}

// Claim takes the claim, or renews it with the epoch of the first answer.
func (d *Drain) Claim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), orderTimeout) // Release needs the answer's epoch
	defer cancel()
	r, err := d.Client.DrainNode(ctx, d.Node, d.Order)
	if err != nil {
		return err
	}
	d.Report = r
	if r.Claim != nil {
		d.Order.Epoch = r.Claim.Epoch
	}
	return nil
}

// AwaitEmpty waits until the node owns nothing, and renews the claim meanwhile.
func (d *Drain) AwaitEmpty(ctx context.Context, timeout, ttl time.Duration) error {
	return poll.Until(ctx, timeout, min(ttl/3, await.NodeInterval), func(ctx context.Context) error {
		if err := d.Claim(ctx); err != nil {
			if api.CodeOf(err) == api.CodeClaimed {
				return &poll.FinalError{Err: ClaimError(err)}
			}
			return err
		}
		if d.Report.Owned > 0 {
			return fmt.Errorf("node %s still owns %s, which no other node can take now", d.Node, plural.Count(d.Report.Owned, "table"))
		}
		return nil
	})
}

// Hold renews the claim until the command is interrupted, and then releases it. A safe claim also ends with the node's
// restart, because another node may be admitted then.
func (d *Drain) Hold(ctx context.Context, ttl time.Duration, safe bool) error {
	admitted := d.Report.Incarnation
	d.Notes.Notef("holding the claim; interrupt this command to give it up")
	tick := time.NewTicker(ttl / 3)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			switch err := d.Claim(ctx); {
			case safe && d.Report.Incarnation != admitted:
				d.Notes.Notef("node %s has restarted", d.Node)
				return d.Release(ctx)
			case err == nil || ctx.Err() != nil:
			case api.CodeOf(err) == api.CodeClaimed:
				return fmt.Errorf("hold the claim on node %s: %w", d.Node, ClaimError(err))
			default:
				d.Notes.Notef("tidal: the claim on node %s could not be renewed: %v", d.Node, err)
			}
		case <-ctx.Done():
			return d.Release(ctx)
		}
	}
}

// Release gives up the claim, if this command has taken it. It works after an interrupt too.
func (d *Drain) Release(ctx context.Context) error {
	if d.Order.Epoch == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), orderTimeout)
	defer cancel()
	if _, err := d.Client.UndrainNode(ctx, d.Node, d.Order); err != nil {
		return fmt.Errorf("give up the claim on node %s: %w", d.Node, err)
	}
	d.Order.Epoch = 0
	d.Notes.Notef("the claim on node %s is given up", d.Node)
	return nil
}

// ClaimError attaches the exit code to a foreign claim or a failed check.
func ClaimError(err error) error {
	switch api.CodeOf(err) {
	case api.CodeClaimed:
		return fault.WithCode(fault.Locked, err)
	case api.CodeCheckFailed:
		return fault.WithCode(fault.Refused, err)
	default:
		return err
	}
}

// orderTimeout bounds an order that an interrupt does not end.
const orderTimeout = 10 * time.Second
