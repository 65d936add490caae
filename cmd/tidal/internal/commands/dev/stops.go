package dev

import (
	"context"
	"slices"
	"time"

	"tidal/roll/contexts"
)

// awaitStops waits for nodes that are shutting down, so that they are not mistaken for running
// nodes. After the timeout they count as running.
func (f *fleet) awaitStops(ctx context.Context) error {
	if len(f.runningPIDs()) == 0 {
		return nil
	}
	cl, err := contexts.Target{ClusterContext: f.context()}.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	// by each node's last answer
	left := slices.Clone(f.state.Nodes)
	stops := map[string]bool{}
	for {
		left = slices.DeleteFunc(left, func(n devNode) bool {
			if h, err := cl.Health(ctx, n.url()); err == nil { // a node stops answering shortly before it exits
				stops[n.ID] = h.Phase == "drain" || h.Phase == "stop"
			}
			return !f.runs(n) || !stops[n.ID]
		})
		if len(left) == 0 {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}
