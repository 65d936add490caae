package delivery

import (
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/operate"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// Rolls runs the rolls that deliver a folder. It is a function that opens a session, and each method opens a new one,
// because the operator's own certificate and trust bundle change between the rolls of one command.
type Rolls func() (*operate.Session, error)

// CheckFree fails if a roll is open that Resume would not continue.
func (open Rolls) CheckFree(ctx context.Context, dir string) error {
	session, err := open()
	if err != nil {
		return err
	}
	defer session.Journal.Close()

	_, _, err = session.UnfinishedDelivery(ctx, dir)
	return err
}

// IsOpen reports whether a roll that delivers the folder is running or paused, or may be.
func (open Rolls) IsOpen(ctx context.Context, dir string) bool {
	session, err := open()
	if err != nil {
		return true
	}
	defer session.Journal.Close()

	_, plan, err := session.UnfinishedDelivery(ctx, dir)
	return err != nil || plan != nil
}

// Resume finishes the folder's interrupted or paused roll, if there is one.
func (open Rolls) Resume(ctx context.Context, dir string) error {
	session, err := open()
	if err != nil {
		return err
	}
	defer session.Journal.Close()

	unfinished, plan, err := session.UnfinishedDelivery(ctx, dir)
	if err != nil || plan == nil {
		return err
	}
	return session.ResumeDelivery(ctx, unfinished, plan)
}

// Start rolls some nodes. If it is going to restart one, the roll's checks must pass first.
func (open Rolls) Start(ctx context.Context, dir string, nodes []string, restarts bool) error {
	session, err := open()
	if err != nil {
		return err
	}
	defer session.Journal.Close()

	defaults, err := session.DefaultOptions()
	if err != nil {
		return err
	}
	// Copy only some of the defaults from the operator's file. The rest do not suit this roll: for
	// example, a renewal must never patch or reboot a machine.
	options := plans.Options{
		Certificates:     dir,
		Only:             nodes,
		Driver:           clusterview.KindGeneric,
		MaxUnavailable:   1,
		Settle:           defaults.Settle,
		Stall:            defaults.Stall,
		MaxRefusals:      defaults.MaxRefusals,
		AllowUnavailable: defaults.AllowUnavailable,
		Disposable:       defaults.Disposable,
		HookBefore:       defaults.HookBefore,
		HookAfter:        defaults.HookAfter,
		HookUndo:         defaults.HookUndo,

		HookBeforeHandover: defaults.HookBeforeHandover,
		HookAfterHandover:  defaults.HookAfterHandover,
	}

	return session.StartDelivery(ctx, options, restarts)
}

// FinishResumedRoll takes the last steps of `tidal certs renew`, if `tidal roll resume` has completed its roll. It does
// nothing after any other roll.
func FinishResumedRoll(ctx context.Context, session *operate.Session, plan *plans.Plan) error {
	if system := systemOfRoll(session, plan); system != nil {
		return system.FinishResumed(ctx)
	}
	return nil
}

// AbandonAbortedRoll removes the keys that an aborted roll was to deliver, if there are any.
func AbandonAbortedRoll(ctx context.Context, session *operate.Session, aborted *api.Roll) error {
	plan, err := operate.PlanOf(aborted)
	if err != nil || aborted.Status.Open() {
		return nil //nolint:nilerr // A plan that cannot be read names no folder, and must not keep its roll from ending.
	}
	if system := systemOfRoll(session, plan); system != nil {
		return system.Abandon(ctx)
	}
	return nil
}

// systemOfRoll returns the system whose certificates a plan delivers, or nil.
func systemOfRoll(session *operate.Session, plan *plans.Plan) *System {
	if session.Recipe == nil || plan.Options.Certificates == "" {
		return nil
	}
	return &System{Cluster: session.Recipe, Target: session.Target, Dir: plan.Options.Certificates, Notef: session.Display.Notef}
}

// NewChange returns the change that delivers the folder which a plan names. client has the recipe's own files.
func NewChange(ctx context.Context, cluster *recipe.Cluster, client pki.Files, plan *plans.Plan, hold roll.Hold) (roll.Change, error) {
	f, err := readFolder(plan.Options.Certificates, cluster.Config, client)
	if err != nil {
		return nil, err
	}
	f.postponeDropIfNeeded(ctx, holdersOf(cluster))

	c := &change{
		folder:   f,
		cluster:  cluster,
		holders:  map[string][]holder{},
		hold:     hold,
		begun:    map[string][]*comparison{},
		admitted: map[string][]admission{},
	}
	for _, h := range holdersOf(cluster) {
		if h.Dir != "" && !h.IsClient() {
			c.holders[h.Node] = append(c.holders[h.Node], h)
		}
	}

	var rolled []holder
	for _, id := range plan.Rolled() {
		if len(c.holders[id]) == 0 {
			return nil, fmt.Errorf("the recipe no longer says how to install the certificates of node %s", id)
		}
		rolled = append(rolled, c.holders[id]...)
	}

	// Probes and the canary fail on an expired certificate, which must not prevent its renewal.
	hasExpiredPart := func(found *inspection) bool { return found.hasExpired() || f.hasLoadedExpiredTrust(ctx, found) }
	c.hasExpired = f.hasExpiredClient() || slices.ContainsFunc(f.inspectAll(ctx, rolled), hasExpiredPart)
	return c, nil
}

// RepairsProbes implements roll.Change.
func (c *change) RepairsProbes() bool { return c.hasExpired }
