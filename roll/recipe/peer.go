package recipe

import (
	"context"
	"errors"
	"slices"
)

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
