package delivery

import (
	"cmp"
	"context"
	"slices"

	"tidal/roll/systems"
)

// Undo implements roll.Change.
func (c *change) Undo(ctx context.Context, id string, wasStopped bool) string {
	before := c.begun[id]
	switch {
	case before == nil && !wasStopped, c.cluster.Holds(ctx, c.hold) != nil:
		return ""
	case slices.ContainsFunc(before, (*comparison).hasNoWayBack):
		return "its former certificate has expired, and does not return: " + c.adviceForNewFiles(id)
	case wasStopped && c.worksWithItsFiles(ctx, id): // The pause has another cause, such as the canary.
		return ""
	}

	for _, h := range c.holders[id] {
		if err := h.restore(ctx); err != nil {
			return "its former files could not be put back: " + err.Error()
		}
	}
	if err := c.loadFormerFiles(ctx, id, wasStopped); err != nil {
		return "its former files are back, but it may not use them: " + err.Error()
	}
	if err := c.await(ctx, id, func() error { return c.noteLockouts(ctx, id) }); err != nil {
		return "its former files are back, but " + err.Error()
	}
	return "its former files are back, and it is ready"
}

// adviceForNewFiles says how the operator can make a node use its new files, without a loss.
func (c *change) adviceForNewFiles(id string) string {
	const riskOfRestart = "a restart erases whatever the node keeps only in memory"
	if !c.holders[id][0].CanReload {
		return "restart the node yourself once it has the new files, but save its data first, because " + riskOfRestart
	}

	advice := "once it has the new files, have it reload them"
	if c.cluster.Config.ProfileName() == systems.Valkey {
		advice += " with `CONFIG SET tls-cert-file PATH`, which `valkey-cli --tls --insecure` can send"
	}
	return advice + "; " + riskOfRestart
}

func (c *change) worksWithItsFiles(ctx context.Context, id string) bool {
	expected, err := c.expectAfterRestart(ctx, id)
	return err == nil && c.checkMeets(ctx, expected) == nil
}

// loadFormerFiles restarts a node without the roll's checks only if the roll has stopped it and it
// is not ready, so that the cluster loses nothing. After a mere reload, a node whose probes fail
// may still be serving its open connections.
func (c *change) loadFormerFiles(ctx context.Context, id string, wasStopped bool) error {
	var err error
	state := c.cluster.Probe(ctx, id)
	if wasStopped && !state.Ready() {
		err = c.cluster.Restart(ctx, state, c.hold)
	} else {
		err = c.reloadAll(ctx, id)
	}
	if err != nil {
		return err
	}

	return c.await(ctx, id, func() error {
		if wasStopped {
			if stillDrained := c.cluster.Undrain(ctx, id, c.hold); stillDrained != nil {
				return stillDrained
			}
		}
		return c.checkReady(ctx, id)
	})
}

// reloadAll goes on after a failure, because each certificate may belong to a program of its own.
func (c *change) reloadAll(ctx context.Context, id string) error {
	var firstFailure error
	for _, h := range c.holders[id] {
		firstFailure = cmp.Or(firstFailure, h.reload(ctx))
	}
	return firstFailure
}
