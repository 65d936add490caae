package scale

import (
	"context"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/kit/sleep"
)

// Balance reports the load of the nodes and the moves. Errors: not-ready.
func (c *Controller) Balance(ctx context.Context) (api.Balance, error) {
	if err := c.o.Cluster.Fresh(ctx); err != nil {
		return api.Balance{}, err
	}
	in, u := c.measured(ctx, surveyFresh)
	b := balance.Report(in)
	for i := range b.Moves {
		m := &b.Moves[i]
		t, _ := in.View.TableNamed(m.Table)
		if r, arriving := u.arriving[t.ID]; arriving {
			part := float64(r.Received) / 1000
			m.Progress = &part
			m.Rate = int64(part * float64(m.Bytes) / r.Elapsed.Seconds())
		}
	}
	return b, nil
}

// SetBalance changes the settings of the balancer. Errors: bad-request, conflict, not-ready.
func (c *Controller) SetBalance(ctx context.Context, s api.BalanceSettings) error {
	repairAfter, err := s.Duration()
	if err != nil {
		return err
	}

	if s.SkipSettling {
		if err = c.skipSettlingOnAllNodes(ctx); err != nil {
			return err
		}
	}
	if s == (api.BalanceSettings{SkipSettling: true}) {
		return nil
	}

	return c.submit(ctx, wire.MetaSetBalancing, func(cmd *wire.MetaCommand) error {
		cmd.Balancing = c.o.Cluster.View().Balancing
		if s.Enabled != nil {
			cmd.Balancing.Off = !*s.Enabled
		}
		if repairAfter != 0 {
			cmd.Balancing.RepairAfter = repairAfter
		}
		return nil
	})
}

// RemoveNodes starts or cancels the removal of nodes. Errors: bad-request, node-not-found,
// conflict, not-ready.
func (c *Controller) RemoveNodes(ctx context.Context, r api.Removal) error {
	if err := r.Check(); err != nil {
		return err
	}
	kind := wire.MetaRemoveNodes
	if r.Cancel {
		kind = wire.MetaKeepNodes
	}
	return c.submit(ctx, kind, func(cmd *wire.MetaCommand) error {
		cmd.Nodes = r.Nodes
		cmd.Dead = r.Dead
		if r.Cancel {
			return nil
		}
		return c.checkRemoval(ctx, cmd)
	})
}

// undrainTime is the time for the end of a drain to reach the metadata, as after a cancelled removal.
const undrainTime = 2 * time.Second

// checkRemoval refuses a removal that the metadata would accept, if it would give up the last copy of lost writes or
// the balancer could not carry it out.
func (c *Controller) checkRemoval(ctx context.Context, cmd *wire.MetaCommand) error {
	for _, node := range cmd.Nodes {
		if err := cluster.CheckKeepsLostWrites(c.o.Cluster.View(), node); err != nil {
			return err
		}
	}

	for end := time.Now().Add(undrainTime); ; sleep.For(ctx, minRoundInterval) {
		in, _ := c.measured(ctx, surveyNow)
		cmd.Layout = in.View.Layout()
		after, err := in.View.Try(cmd)
		if err != nil || after == in.View {
			return nil //nolint:nilerr // the leader's view decides
		}
		if err = balance.CheckRemoval(*in, after); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

// SetReplicas starts to change the replica count of a table. Errors: bad-request,
// table-not-found, not-enough-nodes, conflict, not-ready.
func (c *Controller) SetReplicas(ctx context.Context, id api.TableID, count api.ReplicaCount) error {
	if err := count.Check(); err != nil {
		return err
	}
	return c.submit(ctx, wire.MetaPlaceReplicas, func(cmd *wire.MetaCommand) error {
		in, _ := c.measured(ctx, surveyNow)
		p, err := balance.Resize(in, id, count.Replicas)
		cmd.Layout = in.View.Layout()
		cmd.Placements = []wire.Placement{p}
		return err
	})
}

// submit has fill complete a command for the current layout and proposes it, again if another
// command changed the layout first. This node's view holds the result when it returns.
func (c *Controller) submit(ctx context.Context, kind wire.MetaKind, fill func(*wire.MetaCommand) error) error {
	for {
		if err := c.o.Cluster.Fresh(ctx); err != nil {
			return err
		}
		v := c.o.Cluster.View()
		if err := v.Allows(kind); err != nil {
			return err
		}
		cmd := &wire.MetaCommand{Kind: kind, Layout: v.Layout()}
		if err := fill(cmd); err != nil {
			return err
		}
		switch err := c.o.Cluster.Propose(ctx, cmd); {
		case err == nil:
			return c.o.Cluster.Fresh(ctx)
		case api.CodeOf(err) != api.CodePreconditionFailed:
			return err
		}
	}
}

// skipSettlingOnAllNodes tells every live node, because each has its own timer, and any of them may lead next. A node
// that does not answer merely waits as usual.
func (c *Controller) skipSettlingOnAllNodes(ctx context.Context) error {
	if _, err := c.AnswerSkipSettling(ctx, nil); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, surveyLimit)
	defer cancel()

	var calls sync.WaitGroup
	for _, lease := range c.o.Cluster.View().Leases {
		peer := lease.Incarnation.Node
		if peer == c.o.Node {
			continue
		}

		calls.Go(func() {
			if _, err := c.o.Ask(ctx, peer, wire.MethodSkipSettling, nil); err != nil {
				c.o.Log.DebugContext(ctx, "settling time not skipped", "peer", peer, "error", err)
			}
		})
	}
	calls.Wait()

	return nil
}

// AnswerSkipSettling answers wire.MethodSkipSettling. The present leases then count as stable.
func (c *Controller) AnswerSkipSettling(ctx context.Context, _ []byte) ([]byte, error) {
	if err := c.o.Cluster.Fresh(ctx); err != nil {
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.mu.leases = c.o.Cluster.View().Leases
	c.mu.leasesSince = time.Now().Add(-c.o.SettleAfter)

	return nil, nil
}
