package roll

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
)

// A roll can harm a neighbour without stopping any of its nodes. For example, Patroni loses its leader if it
// cannot connect to etcd again. So every roll watches the leaders of its neighbours.

const (
	// electionPatience is the time for which a neighbour may be without a leader, or silent, when it is asked.
	electionPatience = 15 * time.Second
	// neighbourViewLimit limits one look at a neighbour.
	neighbourViewLimit = 30 * time.Second
)

// leadersByGroup has a ready leader for each group of a cluster. Without groups, its only key is "".
type leadersByGroup map[string]clusterview.Node

func leadersOf(ctx context.Context, cluster System) (leadersByGroup, error) {
	view, err := viewOfNeighbour(ctx, cluster)
	if err != nil {
		return nil, fmt.Errorf("it cannot be asked: %w", err)
	}
	return leadersIn(view)
}

func viewOfNeighbour(ctx context.Context, cluster System) (*clusterview.View, error) {
	ctx, cancel := context.WithTimeout(ctx, neighbourViewLimit)
	defer cancel()
	return viewWithoutLinks(ctx, cluster)
}

func leadersIn(view *clusterview.View) (leadersByGroup, error) {
	leaders := leadersByGroup{}
	for i := range view.Nodes {
		n := &view.Nodes[i]
		isReadyLeader := n.Role == clusterview.RoleLeader && n.Ready()
		if isReadyLeader || n.ID == view.MetaLeader {
			leaders[n.Group] = *n
		}
	}
	if len(leaders) == 0 {
		return nil, errors.New("it shows no leader that is ready")
	}
	return leaders, nil
}

// neighbourWatch notices if a cluster that shares the hosts loses its leader during a run.
type neighbourWatch struct {
	// watched holds all such clusters by their names, and rolled those whose nodes the roll stops too.
	watched map[string]System
	rolled  map[string]*Runner
	plan    *plans.Plan
	records *nodeRecords
	emit    func(Event)

	// firstLeaders has the leaders that the watched clusters had when the run began.
	firstLeaders map[string]leadersByGroup
}

// rememberLeaders notes which neighbours have a leader when a run begins. The others get only a
// warning, because this roll may be their repair.
func (w *neighbourWatch) rememberLeaders(ctx context.Context) {
	w.firstLeaders = map[string]leadersByGroup{}
	for _, name := range slices.Sorted(maps.Keys(w.watched)) {
		leaders, err := leadersOf(ctx, w.watched[name])
		if err != nil {
			w.emit(Event{Event: "note", Note: fmt.Sprintf("warning: cluster %s shares the hosts, and is not watched, because %v", name, err)})
			continue
		}
		w.firstLeaders[name] = leaders
	}
}

// CheckStore returns a check that blocks the stop of nodes of Patroni while an etcd among the neighbours is known to
// have no leader. In failsafe mode, the primary then keeps leading only as long as every member answers. Nodes that are
// down may be started. profile is that of the rolled cluster, and neighbours has the clusters that share its hosts.
func CheckStore(ctx context.Context, profile string, nodes []clusterview.Node, neighbours map[string]System) []checks.Check {
	stopsRunningNode := slices.ContainsFunc(nodes, func(n clusterview.Node) bool { return n.Live() })
	if profile != systems.Patroni || !stopsRunningNode {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(neighbours)) {
		view, err := viewOfNeighbour(ctx, neighbours[name])
		if err != nil || view.Profile != systems.Etcd {
			continue
		}
		if _, err = leadersIn(view); err != nil {
			return []checks.Check{{
				Name:   checks.SharedHosts,
				Level:  checks.Block,
				Detail: fmt.Sprintf("Patroni depends on cluster %s, but %v", name, err),
				Hint:   fmt.Sprintf("mend that cluster first, see `tidal status --cluster %s`; if Patroni keeps its lock elsewhere, take it out of shares_hosts", name),
			}}
		}
	}
	return nil
}

// checkAfterBatch is checkAllStillLead between two batches.
func (w *neighbourWatch) checkAfterBatch(ctx context.Context, batch []string) error {
	if len(w.records.remaining()) == 0 {
		return nil // The end of the roll has a check of its own.
	}
	hasCutConnections := slices.ContainsFunc(batch, func(id string) bool { return !w.records.entryOf(id).data.LeftRunning })
	return w.checkAllStillLead(ctx, hasCutConnections)
}

// checkAllStillLead pauses the roll unless each neighbour that had a leader is known to have one now.
// With awaitsStore, a leader must also show that it still reaches the store that has its lock.
func (w *neighbourWatch) checkAllStillLead(ctx context.Context, awaitsStore bool) error {
	for _, name := range slices.Sorted(maps.Keys(w.firstLeaders)) {
		w.emit(Event{Event: "note", Note: "checking that cluster " + name + " keeps its leader"})
		leaders, err := w.awaitLeaders(ctx, name)
		if err == nil && awaitsStore {
			err = w.checkLeadersKeepTheirLocks(ctx, name, leaders)
		}

		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return &TroubleError{
				Why: fmt.Sprintf("cluster %s shares the hosts and had a leader, but now %v", name, err),
				Hint: fmt.Sprintf("see `tidal status --cluster %s` and that cluster's logs; an expired client certificate is a common cause. "+
					"Mend it first, because `tidal roll resume` goes on even if it has no leader", name),
			}
		}
	}
	return nil
}

// awaitLeaders returns the leaders of a neighbour, once it has as many as when the run began.
func (w *neighbourWatch) awaitLeaders(ctx context.Context, name string) (leadersByGroup, error) {
	wanted := len(w.firstLeaders[name])
	deadline := time.Now().Add(electionPatience)

	for {
		leaders, err := leadersOf(ctx, w.watched[name])
		if err == nil && len(leaders) < wanted {
			err = fmt.Errorf("only %d of its %d groups have one", len(leaders), wanted)
		}
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, settleInterval) {
			return leaders, err
		}
	}
}

// checkLeadersKeepTheirLocks exists because a leader that has lost its store goes on leading for a while.
func (w *neighbourWatch) checkLeadersKeepTheirLocks(ctx context.Context, name string, leaders leadersByGroup) error {
	awaitStoreContact := w.watched[name].Capabilities().AwaitStoreContact
	if awaitStoreContact == nil {
		return nil
	}

	for _, group := range slices.Sorted(maps.Keys(leaders)) {
		leader := leaders[group]
		hasStore, err := awaitStoreContact(ctx, leader.ID)
		if err != nil {
			return fmt.Errorf("its node %s %w", leader.ID, err)
		}

		// The outage may be over already, and the next stop would repeat it. Only a reboot moves this leader on purpose.
		former := w.firstLeaders[name][group]
		wasInterrupted := leader.ID != former.ID || leader.Incarnation != former.Incarnation
		if hasStore && wasInterrupted && w.rolled[name] == nil {
			return fmt.Errorf("its node %s leads after a failover or a restart that this roll has not asked for", leader.ID)
		}
	}
	return nil
}
