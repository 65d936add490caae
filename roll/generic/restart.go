package generic

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/roll"
)

// stopInterval is the polling interval for the end of a process.
const stopInterval = 250 * time.Millisecond

// Restart implements roll.Driver. A drain that ends the process is part of the restart: the journal
// records the stop before it, and no pause or takeover comes between the two commands.
func (c *Cluster) Restart(ctx context.Context, n roll.Node, h roll.Hold) error {
	cfg := c.Config
	m, err := cfg.member(n.ID)
	if err != nil {
		return err
	}
	if err = c.Holds(ctx, h); err != nil {
		return roll.NothingDone(err)
	}
	texts := cfg.restart.words
	if cfg.drainStops {
		texts = slices.Concat(cfg.drain.words, cfg.drained.texts(), texts)
	}
	vars, err := c.valuesFor(ctx, m, texts...)
	if err != nil {
		return roll.NothingDone(err)
	}
	c.mu.Lock()
	c.stateLocked(m.id).restarted = true
	c.mu.Unlock()
	if cfg.drainStops && n.Live() {
		if err = c.stopByDrain(context.WithoutCancel(ctx), n, vars, h); err != nil {
			return err
		}
	}
	return c.command(ctx, cfg.restart, vars, h)
}

// stopByDrain runs the drain command, and waits until the process has ended. A failed command may
// have ended it too, as a shutdown does that closes its own connection.
func (c *Cluster) stopByDrain(ctx context.Context, n roll.Node, vars map[string]string, h roll.Hold) error {
	cfg := c.Config
	patience, failed := cfg.limit, c.command(ctx, cfg.drain, vars, h)
	if failed != nil {
		patience = cfg.probeLimit
	}
	tick := time.NewTicker(stopInterval)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < patience; <-tick.C {
		if c.ended(ctx, n, vars) {
			return nil
		}
	}
	if failed != nil {
		return failed
	}
	return &roll.CommandError{Command: cfg.drain.verbatim(vars), Err: fmt.Errorf("the node's process did not end within %s of this drain", patience)}
}

// ended reports whether the process that a drain stops is gone: by the probe drained, or else by the
// loss of its incarnation.
func (c *Cluster) ended(ctx context.Context, n roll.Node, vars map[string]string) bool {
	ask := c.prober(ctx, vars)
	if !c.Config.drained.empty() {
		_, err := ask(c.Config.drained)
		return err == nil
	}
	now, err := ask.label("incarnation", c.Config.incarnation)
	return err != nil || now != n.Incarnation
}
