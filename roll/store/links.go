package store

import (
	"context"
	"slices"

	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/clusterview"
)

// addLinks asks each live node which of its peers it can reach, and stores the answers in v. Each
// node is asked directly, so the result does not depend on which endpoint supplied the cluster's
// status.
func (c *Cluster) addLinks(ctx context.Context, v *clusterview.View) {
	var live []string
	for i := range v.Nodes {
		if v.Nodes[i].Live() {
			live = append(live, v.Nodes[i].ID)
		}
	}

	roll.AskEach(live, func(_ int, id string) {
		n, _ := v.Node(id)
		err := c.askLinks(ctx, n, live)
		if err == nil && len(n.Unreached) > 0 {
			err = c.askLinksAgain(ctx, n, live)
		}
		if err != nil && ctx.Err() == nil { // the caller's timeout is not the node's fault
			n.Silent = err.Error()
		}
	})
}

// askLinksAgain follows a failed probe. On a busy machine one probe can fail although the link works,
// but on a link that loses packets one can also pass. So the failure stands unless two further
// probes pass.
func (c *Cluster) askLinksAgain(ctx context.Context, n *clusterview.Node, peers []string) error {
	const passesNeeded = 2
	unreachedAtFirst := n.Unreached
	for range passesNeeded {
		if !sleep.For(ctx, catchUpInterval) {
			n.Unreached = unreachedAtFirst
			return nil
		}
		err := c.askLinks(ctx, n, peers)
		if err != nil || len(n.Unreached) > 0 {
			return err
		}
	}
	return nil
}

// askLinks asks node n which peers it can reach, and stores the remaining peers in n.unreached.
func (c *Cluster) askLinks(ctx context.Context, n *clusterview.Node, peers []string) error {
	ctx, cancel := progress.WithTimeout(ctx, roll.NodeTimeout)
	defer cancel()
	links, err := c.Client.Links(ctx, n.Address)
	if err != nil {
		return err
	}

	n.Unreached = slices.DeleteFunc(slices.Clone(peers), func(peer string) bool {
		return peer == n.ID || slices.Contains(links.Reached, peer)
	})
	return nil
}
