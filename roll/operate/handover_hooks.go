package operate

import (
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/handover"
)

// This file deals with the hooks around the handover of a leader of another system.

// checkHandoverHooks refuses hooks that would never run.
func checkHandoverHooks(origin string, t contexts.Target, o *roll.Options) error {
	hasHooks := o.HookBeforeHandover != "" || o.HookAfterHandover != ""
	profileHandsOver := t.Profile != "" && (t.Drain == nil || t.DrainStops)
	if !hasHooks || profileHandsOver {
		return nil
	}
	return fault.WithHint(fault.Usagef("%s: the hooks around a handover need a recipe with a built-in profile, and without a drain of its own", origin),
		"use --hook-before and --hook-after")
}

// hookBeforeHandover returns roll.Runner.BeforeHandover for roll id.
func (w *Session) hookBeforeHandover(p *roll.Plan, id uint64) func(context.Context, string, string) error {
	if p.Options.HookBeforeHandover == "" {
		return nil
	}
	return func(ctx context.Context, node, successor string) error {
		return w.hookProcess(p, handoverVariables(p, id, node, successor)).RunShell(ctx, p.Options.HookBeforeHandover)
	}
}

// hookAfterHandover returns roll.Runner.AfterHandover for roll id.
func (w *Session) hookAfterHandover(p *roll.Plan, id uint64) func(context.Context, string, string, bool) error {
	if p.Options.HookAfterHandover == "" {
		return nil
	}
	return func(ctx context.Context, node, successor string, isDone bool) error {
		outcome := "unknown"
		if isDone {
			outcome = "yes"
		}
		variables := append(handoverVariables(p, id, node, successor), "TIDAL_HANDED_OVER="+outcome)
		return w.hookProcess(p, variables).RunShell(ctx, p.Options.HookAfterHandover)
	}
}

func handoverVariables(p *roll.Plan, id uint64, node, successor string) []string {
	return append(hookVariables(p, id, node), "TIDAL_SUCCESSOR="+successor, "TIDAL_SUCCESSOR_HOST="+hostInPlan(p, successor))
}

// finishHandovers runs the hook after each handover that an aborted roll has left unfinished.
func (w *Session) finishHandovers(ctx context.Context, r *api.Roll) error {
	p, err := PlanOf(r)
	if err != nil || p.Options.HookAfterHandover == "" {
		return nil //nolint:nilerr // A plan that cannot be read must not prevent an abort.
	}

	afterHandover := w.hookAfterHandover(p, r.ID)

	for _, n := range r.Nodes {
		unfinished := handover.Of(n.Data)
		if !unfinished.AwaitsHook {
			continue
		}
		if err = afterHandover(ctx, n.Node, unfinished.Successor, false); err != nil {
			return fmt.Errorf("the hook after the handover of node %s has failed: %w", n.Node, err)
		}
		w.Display.Notef("the hook after the handover has run for node %s", n.Node)
	}
	return nil
}
