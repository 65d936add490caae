package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/pki"
	"tidal/roll"
	"tidal/roll/recipe"
)

// Attach makes a runner deliver the folder that its plan names. client has the recipe's own files.
func Attach(ctx context.Context, r *roll.Runner, cluster *recipe.Cluster, client pki.Files) error {
	f, err := readFolder(r.Plan.Options.Certificates, cluster.Config, client)
	if err != nil {
		return err
	}
	f.postponeDropIfNeeded(ctx, holdersOf(cluster))

	c := &change{
		folder:   f,
		cluster:  cluster,
		holders:  map[string][]holder{},
		hold:     roll.Hold{Roll: r.Roll.ID, Epoch: r.Roll.Epoch, By: r.By},
		begun:    map[string][]*comparison{},
		admitted: map[string][]admission{},
	}
	for _, h := range holdersOf(cluster) {
		if h.Dir != "" && !h.IsClient() {
			c.holders[h.Node] = append(c.holders[h.Node], h)
		}
	}

	var rolled []holder
	for _, id := range r.Plan.Rolled() {
		if len(c.holders[id]) == 0 {
			return fmt.Errorf("the recipe no longer says how to install the certificates of node %s", id)
		}
		rolled = append(rolled, c.holders[id]...)
	}

	// Probes and the canary fail on an expired certificate, which must not prevent its renewal.
	hasExpiredPart := func(found *inspection) bool { return found.hasExpired() || f.hasLoadedExpiredTrust(ctx, found) }
	if f.hasExpiredClient() || slices.ContainsFunc(f.inspectAll(ctx, rolled), hasExpiredPart) {
		r.Cluster = Unverifiable{cluster}
		r.Canary = nil
	}

	r.Change = c
	r.Before = inOrder(r.Before, c.installBeforeRestart)
	r.After = inOrder(c.confirmAfterRestart, r.After)
	return nil
}

type hook = func(ctx context.Context, node string) error

// inOrder joins hooks, of which any may be nil.
func inOrder(hooks ...hook) hook {
	return func(ctx context.Context, id string) error {
		for _, run := range hooks {
			if run == nil {
				continue
			}
			if err := run(ctx, id); err != nil {
				return err
			}
		}
		return nil
	}
}

// Unverifiable is a cluster whose probes may all fail, because its certificates have expired.
type Unverifiable struct{ *recipe.Cluster }

// View returns a view even if no node answers. The checks of a roll then still forbid a restart.
func (u Unverifiable) View(ctx context.Context) (*roll.View, error) {
	view, err := u.Cluster.View(ctx)
	silence, isSilent := errors.AsType[*recipe.SilentError](err)
	if !isSilent {
		return view, err
	}
	view = &roll.View{Kind: roll.KindGeneric, Cluster: u.Config.Name, At: time.Now(), Quorum: silence.Nodes}
	for _, n := range u.Config.TLS() {
		view.Nodes = append(view.Nodes, roll.Node{ID: n.Node, Silent: silence.Why})
	}
	return view, nil
}
