package operate

import (
	"cmp"
	"context"
	"fmt"
	"regexp"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/remote"
)

// This file deals with the commands that the operator adds to a roll: the hooks and the condition.

// hooksOf returns the hooks that the plan of roll id names.
func (w *Session) hooksOf(p *plans.Plan, id uint64) roll.Hooks {
	return roll.Hooks{
		Before:         w.hook(p.Options.HookBefore, p, id),
		After:          w.hook(p.Options.HookAfter, p, id),
		Undo:           w.hook(p.Options.HookUndo, p, id),
		BeforeHandover: w.hookBeforeHandover(p, id),
		AfterHandover:  w.hookAfterHandover(p, id),
	}
}

// hook returns a function that runs a hook of roll id for a node, or nil for an empty command.
func (w *Session) hook(command string, p *plans.Plan, id uint64) func(context.Context, string) error {
	if command == "" {
		return nil
	}
	return func(ctx context.Context, node string) error {
		return w.hookProcess(p, hookVariables(p, id, node)).RunShell(ctx, command)
	}
}

// hookProcess has what all hooks have in common.
func (w *Session) hookProcess(p *plans.Plan, variables []string) remote.Process {
	return remote.Process{Env: variables, Limit: p.Options.Limit(), Secrets: w.Target.Secrets, MayStopNode: true}
}

// checkHasNoSecret refuses a command in which the operator's shell has already replaced a variable by its secret. The
// journal would store it, and the roll would pass it on as an argument.
func checkHasNoSecret(origin string, t contexts.Target, o *plans.Options) error {
	secrets := remote.Secrets(t.Secrets).WithThoseOfEnvironment()

	for _, command := range []string{o.Command, o.If, o.HookBefore, o.HookAfter, o.HookUndo, o.HookBeforeHandover, o.HookAfterHandover} {
		if name := secrets.SpeltOutIn(command); name != "" {
			return fault.WithHint(fault.Usagef("%s: a command contains the value of %s, which the journal would store", origin, name),
				"write $"+name+" within single quotes, so that the command reads the variable when it runs")
		}
	}
	return nil
}

func hookVariables(p *plans.Plan, id uint64, node string) []string {
	return []string{"TIDAL_NODE=" + node, "TIDAL_HOST=" + p.PlannedNode(node).Host, fmt.Sprintf("TIDAL_ROLL=%d", id)}
}

// undoHooks runs the hook undo for the nodes of an aborted roll that await it, and returns those for which
// it has failed.
func (w *Session) undoHooks(ctx context.Context, r *api.Roll) []string {
	p, err := PlanOf(r)
	if err != nil {
		return nil // A plan that cannot be read must not prevent an abort.
	}
	if p.Options.HookUndo == "" {
		return nil
	}

	undo := w.hook(p.Options.HookUndo, p, r.ID)

	var failed []string
	for i := range r.Nodes {
		n := &r.Nodes[i]
		if !roll.AwaitsUndo(n) {
			continue
		}
		if err = undo(ctx, n.Node); err != nil {
			w.Display.Notef("the hook undo has failed for node %s: %v", n.Node, err)
			failed = append(failed, n.Node)
			continue
		}
		w.Display.Notef("the hook undo has run for node %s", n.Node)

		// A hook outlives a roll that is killed, and the journal does not show its end.
		if roll.State(n.State) == roll.StateCheck {
			w.Display.Notef("warning: the hook before may still be running for node %s, if the roll was killed; "+
				"in that case, run the hook undo by hand when it has ended", n.Node)
		}
	}
	return failed
}

// warnOfHooksNotUndone names the nodes for which a forced abort, which runs no hook, leaves out the hook undo.
func (w *Session) warnOfHooksNotUndone(r *api.Roll) {
	for i := range r.Nodes {
		if n := &r.Nodes[i]; roll.AwaitsUndo(n) {
			w.Display.Notef("warning: unlike `tidal roll abort`, this does not run the hook undo, which is due for node %s", n.Node)
		}
		if n := &r.Nodes[i]; roll.HandoverOf(n.Data).AwaitsHook {
			w.Display.Notef("warning: unlike `tidal roll abort`, this does not run the hook after the handover of node %s, which is due", n.Node)
		}
	}
}

// checkCondition warns of a condition that gives the same answer for every node. Its author has probably
// meant it to run on the node, as in `test -e /run/reboot-required`.
func checkCondition(o *plans.Options) []checks.Check {
	isPreset := o.If == plans.ConditionOutdated || o.If == plans.ConditionRebootRequired
	namesNode := regexp.MustCompile(`(^|[^$])\{[a-z][a-z0-9_]*\}|TIDAL_NODE`).MatchString(o.If)
	if o.If == "" || isPreset || namesNode {
		return nil
	}
	return []checks.Check{{
		Name:  checks.Condition,
		Level: checks.Warn,
		Detail: "the condition runs on this machine and has no placeholder, so it gives the same answer for every node " +
			"unless it reads TIDAL_NODE; to ask the node, write --if 'ssh {host} COMMAND'",
	}}
}

// The rest of this file deals with the hooks around the handover of a leader of another system.

// checkHandoverHooks refuses hooks that would never run.
func checkHandoverHooks(origin string, t contexts.Target, o *plans.Options) error {
	hasHooks := o.HookBeforeHandover != "" || o.HookAfterHandover != ""
	profileHandsOver := t.Profile != "" && (t.Drain == nil || t.DrainStops)
	if !hasHooks || profileHandsOver {
		return nil
	}
	return fault.WithHint(fault.Usagef("%s: the hooks around a handover need a recipe with a built-in profile, and without a drain of its own", origin),
		"use --hook-before and --hook-after")
}

// hookBeforeHandover returns roll.Hooks.BeforeHandover for roll id.
func (w *Session) hookBeforeHandover(p *plans.Plan, id uint64) func(context.Context, string, string) error {
	if p.Options.HookBeforeHandover == "" {
		return nil
	}
	return func(ctx context.Context, node, successor string) error {
		return w.hookProcess(p, handoverVariables(p, id, node, successor)).RunShell(ctx, p.Options.HookBeforeHandover)
	}
}

// hookAfterHandover returns roll.Hooks.AfterHandover for roll id.
func (w *Session) hookAfterHandover(p *plans.Plan, id uint64) func(context.Context, string, string, bool) error {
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

func handoverVariables(p *plans.Plan, id uint64, node, successor string) []string {
	return append(hookVariables(p, id, node), "TIDAL_SUCCESSOR="+successor, "TIDAL_SUCCESSOR_HOST="+p.PlannedNode(successor).Host)
}

// finishHandovers runs the hook after each handover that an aborted roll has left unfinished.
func (w *Session) finishHandovers(ctx context.Context, r *api.Roll) error {
	p, err := PlanOf(r)
	if err != nil || p.Options.HookAfterHandover == "" {
		return nil //nolint:nilerr // A plan that cannot be read must not prevent an abort.
	}

	afterHandover := w.hookAfterHandover(p, r.ID)

	for _, n := range r.Nodes {
		unfinished := roll.HandoverOf(n.Data)
		if !unfinished.AwaitsHook {
			continue
		}
		if err = afterHandover(ctx, cmp.Or(unfinished.From, n.Node), unfinished.Successor, false); err != nil {
			return fmt.Errorf("the hook after the handover of node %s has failed: %w", n.Node, err)
		}
		w.Display.Notef("the hook after the handover has run for node %s", n.Node)
	}
	return nil
}
