package recipe

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/remote"
)

// stopInterval is the interval at which stopByDrain checks whether the node's process has ended.
const stopInterval = 250 * time.Millisecond

// Restart implements roll.Driver. If the drain command ends the node's process, Restart runs it
// right before the restart command. That way the journal has already recorded the stop, and no
// pause or takeover can come between the two commands.
func (c *Cluster) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	vars, err := c.beginRestart(ctx, n, h)
	if err != nil {
		return err
	}
	if c.Config.drainStops && n.Live() {
		if err = c.stopByDrain(context.WithoutCancel(ctx), n, vars, h); err != nil {
			return err
		}
	}
	return c.command(ctx, c.Config.restart, vars, h)
}

// AroundReboot is like Restart, but calls reboot instead of running the restart command. If the
// drain has ended the node's process and the machine then refuses to reboot, it runs the restart
// command to bring the node back.
func (c *Cluster) AroundReboot(ctx context.Context, n clusterview.Node, h roll.Hold, reboot func() error) error {
	vars, err := c.beginRestart(ctx, n, h)
	if err != nil {
		return err
	}
	if !c.Config.drainStops || !n.Live() {
		return reboot()
	}

	if err = c.stopByDrain(context.WithoutCancel(ctx), n, vars, h); err != nil {
		return &api.Error{Code: api.CodeCheckFailed, Message: "its drain failed: " + failureText(err)}
	}

	err = reboot()
	refusal, isRefused := errors.AsType[*api.Error](err)
	if !isRefused {
		return err
	}

	outcome := "was started again"
	if err = c.command(ctx, c.Config.restart, vars, h); err != nil {
		outcome = "stays down: " + failureText(err)
	}
	return &api.Error{
		Code:    api.CodeCheckFailed,
		Message: fmt.Sprintf("%s; node %s of cluster %s, which its drain had stopped, %s", refusal.Message, n.ID, c.Config.Name, outcome),
	}
}

// beginRestart confirms that h still holds the roll's lock, and marks node n as restarted. It
// returns the values of the placeholders in the commands that restart n.
func (c *Cluster) beginRestart(ctx context.Context, n clusterview.Node, h roll.Hold) (map[string]string, error) {
	cfg := c.Config
	m, err := cfg.member(n.ID)
	if err != nil {
		return nil, err
	}
	if err = c.Holds(ctx, h); err != nil {
		return nil, roll.NothingDone(err)
	}
	texts := cfg.restart.texts()
	if cfg.drainStops {
		texts = slices.Concat(cfg.drain.texts(), cfg.drained.texts(), texts)
	}
	vars, err := c.valuesFor(ctx, m, texts...)
	if err != nil {
		return nil, roll.NothingDone(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stateLocked(m.id).restarted = true
	return vars, nil
}

// stopByDrain runs the drain command, and waits until the node's process has ended. It waits
// briefly even if the command fails, because a successful shutdown may close the command's own
// connection.
func (c *Cluster) stopByDrain(ctx context.Context, n clusterview.Node, vars map[string]string, h roll.Hold) error {
	cfg := c.Config
	patience := cfg.limit
	failed := c.command(ctx, cfg.drain, vars, h)
	if failed != nil {
		patience = cfg.probeLimit
	}
	tick := time.NewTicker(stopInterval)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < patience; <-tick.C {
		if c.processHasEnded(ctx, n, vars) {
			return nil
		}
	}
	if failed != nil {
		return failed
	}
	return &remote.CommandError{Command: cfg.drain.verbatim(vars), Err: fmt.Errorf("the node's process did not end within %s of this drain", patience)}
}

// processHasEnded reports whether a drain has ended the node's process. The probe "drained" decides
// that if there is one. Otherwise the process has ended once its incarnation no longer answers.
func (c *Cluster) processHasEnded(ctx context.Context, n clusterview.Node, vars map[string]string) bool {
	if !c.Config.drained.empty() {
		_, err := c.prober(ctx, vars)(c.Config.drained)
		return err == nil
	}
	now, err := c.sourcesOf(ctx, vars).incarnation()
	return err != nil || now != n.Incarnation
}

// valuesFor returns the values of the placeholders for a node's command or probe. texts are the
// parts of that command or probe. If they have a placeholder such as {peer.host}, it selects a peer
// and adds the peer's values.
func (c *Cluster) valuesFor(ctx context.Context, m *member, texts ...string) (map[string]string, error) {
	if !namesPeer(texts...) {
		return m.vars, nil
	}
	c.mu.Lock()
	viewed := c.mu.viewed
	c.mu.Unlock()
	// A peer is selected from the last view, so take one if there is none yet. That happens in an
	// abort, for example.
	if !viewed {
		if _, err := c.View(ctx); err != nil {
			return nil, err
		}
	}
	peer, err := c.peerOf(m)
	if err != nil {
		return nil, err
	}
	return withPeer(m.vars, peer.vars), nil
}

// peerOf selects the peer for a node's commands, such as the node that is to take over its
// leadership. It is the first of peersLocked. After a successful drain, the peer stays the same.
func (c *Cluster) peerOf(m *member) (*member, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.stateLocked(m.id)
	if state.drained && state.peer != nil {
		return state.peer, nil
	}
	peers := c.peersLocked(m)
	switch {
	case len(peers) > 0:
		state.peer = peers[0]
		return state.peer, nil
	case state.group != "":
		return nil, errors.New("it needs a peer, and no other node of its group is ready")
	}
	return nil, errors.New("it needs a peer, and no other node is ready")
}

// peersLocked returns the nodes that are in the same group as m, were ready in the last view, and are
// not being rolled.
//
// Nodes that do not lead come first, and among them those that were restarted already, so that the
// leadership moves only once. Each failed drain moves the first node to the end, so that the next
// attempt tries another.
func (c *Cluster) peersLocked(m *member) []*member {
	state := c.stateLocked(m.id)
	var leaving []string
	if c.StopsWith != nil {
		leaving = c.StopsWith(m.id)
	}

	var ranked [4][]*member
	for i := range c.Config.members {
		other := &c.Config.members[i]
		otherState := c.stateLocked(other.id)
		isInSameGroup := other.id != m.id && otherState.group == state.group
		isAvailable := otherState.ready && !otherState.claimed && !slices.Contains(leaving, other.id)
		if !isInSameGroup || !isAvailable {
			continue
		}

		rank := 0
		if !otherState.follows && !c.Config.leader.empty() {
			rank += 2
		}
		if !otherState.restarted {
			rank++
		}
		ranked[rank] = append(ranked[rank], other)
	}

	all := slices.Concat(ranked[:]...)
	if len(all) == 0 {
		return nil
	}
	first := state.drainFailures % len(all)
	return slices.Concat(all[first:], all[:first])
}
