package preflight

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checkname"
	"tidal/roll/internal/machine"
)

// CheckKillTime checks that the nodes' supervisor allows enough time for a graceful stop.
func CheckKillTime(ctx context.Context, d *roll.Exec, nodes []roll.Node) roll.Check {
	if !d.UsesSystemd() {
		return roll.Check{
			Name:   checkname.KillTime,
			Level:  roll.Warn,
			Detail: fmt.Sprintf("the command's stop timeout is not known: a node needs up to %s", api.StopMost),
		}
	}
	return checkKillTime(ctx, nodes, roll.MachineOf)
}

// checkKillTime asks the machine of each node how long systemd lets the node take to stop.
// The check blocks if that time is shorter than api.StopMost, or cannot be read.
func checkKillTime(ctx context.Context, nodes []roll.Node, reach func(roll.Node) machine.Machine) roll.Check {
	c := roll.Check{
		Name:   checkname.KillTime,
		Level:  roll.OK,
		Detail: fmt.Sprintf("every node is given at least %s to stop", api.StopMost),
	}

	var mu sync.Mutex
	var short, unknown []string
	var g errgroup.Group
	g.SetLimit(roll.QueryConcurrency)
	for _, n := range nodes {
		g.Go(func() error {
			given, err := reach(n).UnitStopTimeout(ctx)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				unknown = append(unknown, fmt.Sprintf("%s (%v)", n.ID, err))
			case given < api.StopMost:
				short = append(short, fmt.Sprintf("%s after %s", n.ID, given))
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors

	slices.Sort(short)
	slices.Sort(unknown)
	switch {
	case len(short) > 0:
		c.Level = roll.Block
		c.Detail = fmt.Sprintf("a node needs up to %s to stop, and systemd would kill %s", api.StopMost, roll.FirstNames(short))
		c.Hint = "set TimeoutStopSec=30s in the unit"
	case len(unknown) > 0:
		c.Level = roll.Block
		c.Detail = "systemd's stop timeout cannot be read: " + roll.FirstNames(unknown)
		c.Hint = "check the ssh connection, which the restart command uses too"
	}
	return c
}
