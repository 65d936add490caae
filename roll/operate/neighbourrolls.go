package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/plans"
)

// A roll that reboots shared machines must also lock each neighbour, that is, each other cluster on
// those machines. It does so by starting a roll in the neighbour's own journal. Such a roll is
// called a part of the main roll. This file begins, takes over and ends the parts.

// neighbourTarget looks up name, an entry of shares_hosts, in the operator's file at path. It fails
// if the file has no such cluster, or if name is the main cluster itself.
func neighbourTarget(selector contexts.Selector, path string, main contexts.Target, name string) (contexts.Target, error) {
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return contexts.Target{}, err
	}
	t, err := selector.ContextTarget(path, file, name)
	if err != nil || name == main.Name {
		unknown := fmt.Errorf("cluster %s shares its hosts with %q, and %s has no other cluster of that name", main, name, path)
		return t, fault.WithHint(fault.WithCode(fault.Config, unknown), "`tidal context list` shows the clusters")
	}
	return t, t.CheckKind(name, path)
}

// openNeighbour opens a session for a cluster that is listed in shares_hosts. The caller closes the
// session's journal.
func (w *Session) openNeighbour(name string) (*Session, error) {
	path, err := w.Selector.ContextsPath()
	if err != nil {
		return nil, err
	}
	// Discard the client's notes about slow requests, which would garble the screen of `tidal top`.
	quiet := w.Caller
	quiet.NoteSlow = nil
	quiet.Selector.Notes = noNotes{}

	t, err := neighbourTarget(quiet.Selector, path, w.Target, name)
	if err != nil {
		return nil, err
	}
	return Open(quiet, t)
}

// noNotes discards notes.
type noNotes struct{}

// Notef implements phrase.Notes.
func (noNotes) Notef(string, ...any) {}

// sharedNodes returns the nodes of the given neighbour cluster that run on the machines which p
// reboots.
func sharedNodes(p *plans.Plan, cluster string) []string {
	var nodes []string
	for _, shared := range p.SharedHosts {
		if shared.Cluster == cluster {
			nodes = append(nodes, shared.OtherNode)
		}
	}
	return nodes
}

// NeighboursOf returns the clusters in Options.SharesHosts that have a node on a machine which p
// reboots. The roll has a part in each of them.
func NeighboursOf(p *plans.Plan) []string {
	return slices.DeleteFunc(slices.Clone(p.Options.SharesHosts), func(name string) bool { return len(sharedNodes(p, name)) == 0 })
}

// clustersOnSameHosts returns all neighbours. A plan names them only if it reboots, so this adds those of the
// operator's file.
func (w *Session) clustersOnSameHosts(p *plans.Plan) []string {
	names := slices.Concat(p.Options.SharesHosts, w.Target.Roll.SharesHosts)
	slices.Sort(names)
	return slices.Compact(names)
}

// optionsAsNeighbour returns the options for this cluster's part of another cluster's roll. The
// cluster keeps its own hooks and its limit of refusals. It gets no settle time, because the main
// roll waits for its own node to settle afterwards.
func (w *Session) optionsAsNeighbour(main *plans.Plan) (plans.Options, error) {
	defaults := w.Target.Roll
	o := plans.Options{
		Only:             sharedNodes(main, w.Target.Name),
		MaxUnavailable:   1,
		Stall:            main.Options.Stall,
		MaxRefusals:      defaults.MaxRefusals,
		AllowUnavailable: defaults.AllowUnavailable || main.Options.AllowUnavailable,
		AllowDataLoss:    main.Options.AllowDataLoss,
		Changes:          main.Options.Changes,
		Disposable:       defaults.Disposable, // The same name may stand for something else in the main cluster.
		Driver:           plans.DriverExec,
		Command:          roll.Preset(plans.PresetReboot),
		Preset:           plans.PresetReboot,
		HookBefore:       defaults.HookBefore,
		HookAfter:        defaults.HookAfter,
		HookUndo:         defaults.HookUndo,

		HookBeforeHandover: defaults.HookBeforeHandover,
		HookAfterHandover:  defaults.HookAfterHandover,
	}
	return w.cluster.fitOptions(emptyRequest(w.Target), o)
}

// lockAsNeighbour takes this cluster's lock for the main roll. It takes over the roll's part in
// this cluster, or begins one if none is open, and returns the part and its plan.
func (w *Session) lockAsNeighbour(ctx context.Context, main *roll.Runner, mainName string) (api.Roll, *plans.Plan, error) {
	part, p, err := w.takePart(ctx, &main.Roll)
	if err != nil || p != nil {
		return part, p, err
	}

	o, err := w.optionsAsNeighbour(main.Plan)
	if err != nil {
		return part, nil, err
	}
	v, err := w.cluster.View(ctx)
	if err != nil {
		return part, nil, err
	}
	if w.Recipe != nil {
		markSharedMachines(ctx, w.Recipe.Config, v, o)
	}
	if p, err = plans.New(v, o); err != nil {
		return part, nil, err
	}

	// The operator has agreed to the harms in the main plan, so the part takes its own from there.
	p.Outages = ownHarms(w.Target.Name, main.Plan.Outages)
	p.Losses = ownHarms(w.Target.Name, main.Plan.Losses)
	p.Cluster = w.Target.Name
	p.PartOf = &plans.MainRoll{Cluster: mainName, Roll: main.Roll.ID, Began: main.Roll.Began}
	part, err = w.begin(ctx, p)
	return part, p, err
}

// takePart takes over the open part that the main roll has in this cluster, and returns the part
// and its plan. The plan is nil if there is no such part. The takeover is forced, which is safe
// because the caller holds the main roll's lock.
func (w *Session) takePart(ctx context.Context, main *api.Roll) (api.Roll, *plans.Plan, error) {
	last, err := w.Journal.Roll(ctx, 0)
	if err != nil && api.CodeOf(err) != api.CodeRollNotFound {
		return last, nil, err
	}
	p := planOfPart(&last)
	isOurs := p != nil && p.PartOf.Roll == main.ID && p.PartOf.Began.Equal(main.Began)
	if !isOurs || !last.Status.Open() {
		return last, nil, nil
	}
	last, err = w.Journal.ChangeRoll(ctx, api.RollTake, last.ID, api.RollChange{Epoch: last.Epoch, By: w.operator, Force: true})
	return last, p, err
}

// planOfPart returns a roll's plan if the roll is a part of another cluster's roll, and otherwise nil.
func planOfPart(r *api.Roll) *plans.Plan {
	if p, err := PlanOf(r); err == nil && p.PartOf != nil {
		return p
	}
	return nil
}

// refusePart returns an error if r is a part of another cluster's roll, and so must not be resumed
// or aborted on its own. A resume would reboot machines without the main cluster's checks.
func refusePart(verb string, r *api.Roll) error {
	p := planOfPart(r)
	if p == nil {
		return nil
	}
	err := fmt.Errorf("roll %d is a part of roll %d of cluster %s, which reboots the shared machines", r.ID, p.PartOf.Roll, p.PartOf.Cluster)
	hint := fmt.Sprintf("tidal roll %s --cluster %s; if that roll is gone, `tidal roll abort --force` releases this cluster", verb, shelltext.Quote(p.PartOf.Cluster))
	return fault.WithHint(fault.WithCode(fault.Refused, err), hint)
}

// endParts takes over each open part of the main roll, and calls end for it.
func (w *Session) endParts(ctx context.Context, main *api.Roll, end func(n *Session, part api.Roll) error) error {
	p, err := PlanOf(main)
	if err != nil {
		return nil //nolint:nilerr // A plan that cannot be read must not prevent an abort.
	}
	var failures []error
	for _, name := range NeighboursOf(p) {
		if err = w.endPart(ctx, main, name, end); err != nil {
			failures = append(failures, fmt.Errorf("cluster %s: %w", name, err))
		}
	}
	return errors.Join(failures...)
}

func (w *Session) endPart(ctx context.Context, main *api.Roll, name string, end func(n *Session, part api.Roll) error) error {
	n, err := w.openNeighbour(name)
	if err != nil {
		return err
	}
	defer n.Journal.Close()
	part, p, err := n.takePart(ctx, main)
	if err != nil || p == nil {
		return err
	}
	return end(n, part)
}

// abortPart aborts a neighbour's part of a roll, and undrains its nodes. It prints a warning if one
// of them is left down.
func (w *Session) abortPart(ctx context.Context, part api.Roll) error {
	if err := w.undo(ctx, part); err != nil {
		return err
	}
	if down := w.cluster.checkAborted(ctx, &part); down != nil {
		w.Display.Notef("warning: cluster %s: %v", w.Target.Name, down)
	}
	return nil
}
