package generic

import (
	"context"
	"errors"
	"slices"
)

// valuesFor returns the values for a node's command or probe, which consists of texts. It adds
// those of a peer if the texts name one.
func (c *Cluster) valuesFor(ctx context.Context, m *member, texts ...string) (map[string]string, error) {
	if !namesPeer(texts...) {
		return m.vars, nil
	}
	c.mu.Lock()
	viewed := c.mu.viewed
	c.mu.Unlock()
	if !viewed { // as in an abort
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

// peerOf returns another node of the same group that was ready in the last view and is not being
// rolled. It prefers one that does not lead, and then one that was restarted, so that the
// leadership moves once. Each failed drain selects the next; a successful one keeps its peer.
func (c *Cluster) peerOf(m *member) (*member, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.stateLocked(m.id)
	if w.drained && w.peer != nil {
		return w.peer, nil
	}
	var ranked [4][]*member
	for i := range c.Config.members {
		other := &c.Config.members[i]
		o := c.stateLocked(other.id)
		if other.id == m.id || !o.ready || o.claimed || o.group != w.group {
			continue
		}
		rank := 0
		if !o.follows && !c.Config.leader.empty() {
			rank += 2
		}
		if !o.restarted {
			rank++
		}
		ranked[rank] = append(ranked[rank], other)
	}
	all := slices.Concat(ranked[:]...)
	switch {
	case len(all) > 0:
		w.peer = all[w.failures%len(all)]
		return w.peer, nil
	case w.group != "":
		return nil, errors.New("it needs a peer, and no other node of its group is ready")
	}
	return nil, errors.New("it needs a peer, and no other node is ready")
}
