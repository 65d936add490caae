package generic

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
// leadership. The peer is in the same group, was ready in the last view, and is not being rolled.
//
// Nodes that do not lead are preferred, and among them those that were restarted already, so that
// the leadership moves only once. After a failed drain, the next candidate is tried. After a
// successful drain, the peer stays the same.
func (c *Cluster) peerOf(m *member) (*member, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.stateLocked(m.id)
	if state.drained && state.peer != nil {
		return state.peer, nil
	}
	var ranked [4][]*member
	for i := range c.Config.members {
		other := &c.Config.members[i]
		otherState := c.stateLocked(other.id)
		if other.id == m.id || !otherState.ready || otherState.claimed || otherState.group != state.group {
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
	switch {
	case len(all) > 0:
		state.peer = all[state.drainFailures%len(all)]
		return state.peer, nil
	case state.group != "":
		return nil, errors.New("it needs a peer, and no other node of its group is ready")
	}
	return nil, errors.New("it needs a peer, and no other node is ready")
}
