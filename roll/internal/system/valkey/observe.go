package valkey

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"tidal/roll/internal/system"
)

// observe asks every node of the recipe. It reads the settings only of those nodes whose settings decide
// the question, because many installations forbid CONFIG.
func (c *cluster) observe(ctx context.Context, q *system.Question) *snapshot {
	s := c.observeNodes(ctx, c.recipe.Nodes)
	c.identifySilentNodes(ctx, s)
	c.checkAddresses(ctx, s)

	var asking sync.WaitGroup
	for _, n := range s.nodes {
		if s.needsSettingsOf(q, n) {
			asking.Go(func() {
				answer := c.queries.ask(ctx, n.Node, commandSettings)[0]
				n.settings = system.Read(parseFields(answer.Value), answer.Err)
			})
		}
	}
	asking.Wait()
	return s
}

// askAboutFolders finds out whether the stop erases the files of a primary that restarts in place. It logs in only once.
func (c *cluster) askAboutFolders(ctx context.Context, q *system.Question, s *snapshot) {
	for _, primary := range s.stoppingPrimaries(q) {
		folder := primary.settings.Value["dir"]
		if q.IsLastLook || folder == "" || !s.stopsWithoutSuccessor(q, primary) {
			continue
		}

		if former := s.atPreviousLook(primary); former != nil && former.folder != nil {
			primary.folder = former.folder
		} else {
			primary.folder = new(c.recipe.AskAboutFolder(ctx, q, primary.ID, folder))
		}
	}
}

func (c *cluster) observeNodes(ctx context.Context, nodes []system.Node) *snapshot {
	s := &snapshot{nodes: make([]*node, len(nodes))}
	var asking sync.WaitGroup
	for i, listed := range nodes {
		asking.Go(func() { s.nodes[i] = c.observeNode(ctx, listed) })
	}
	asking.Wait()
	return s
}

func (c *cluster) observeNode(ctx context.Context, listed system.Node) *node {
	answers := c.queries.ask(ctx, listed, commandInfo, commandClusterInfo, commandNodes)
	info, clusterInfo, entries := answers[0], answers[1], answers[2]

	n := &node{Node: listed, info: parseFields(info.Value), modules: parseModules(info.Value), clusterInfo: parseFields(clusterInfo.Value)}
	n.silence = cmp.Or(info.Err, checkMode(n.info), clusterInfo.Err, entries.Err)
	if n.silence != nil {
		return n
	}

	var err error
	if n.entries, err = parseEntries(entries.Value); err != nil {
		n.silence = system.Unknownf("%v", err)
		return n
	}
	n.valkeyID = n.myself().id
	c.rememberNode(n.valkeyID, listed)
	return n
}

// checkMode refuses the INFO of a server that is no part of a Valkey Cluster.
func checkMode(info fields) error {
	mode := cmp.Or(info["server_mode"], info["redis_mode"])
	switch {
	case mode == "" || info["run_id"] == "":
		return system.Unknownf("its answer to INFO is not that of Valkey")
	case mode != "cluster":
		return &system.UnsupportedError{Reason: "only Valkey Cluster is supported, and not Valkey with Sentinel or plain replication"}
	}
	return nil
}

// identifySilentNodes finds the entries that the other nodes have for those that do not answer.
func (c *cluster) identifySilentNodes(ctx context.Context, s *snapshot) {
	silent := slices.DeleteFunc(slices.Clone(s.nodes), (*node).answers)
	for _, n := range silent {
		host := n.Values["host"]
		names, _ := c.queries.resolve(ctx, host) // A node that stays unidentified makes the answer unknown.
		names = append(names, host)

		matches := slices.DeleteFunc(s.unlistedEntries(), func(e *entry) bool {
			hasHost := slices.Contains(names, e.ip) || slices.Contains(names, e.hostname)
			return !hasHost || e.port != n.Values["port"]
		})
		if len(matches) == 1 {
			n.valkeyID = matches[0].id
		}
	}

	// Behind NAT no address matches. But if only one node and one entry are left, they belong together.
	unidentified := slices.DeleteFunc(silent, func(n *node) bool { return n.valkeyID != "" })
	if unlisted := s.unlistedEntries(); len(unidentified) == 1 && len(unlisted) == 1 {
		unidentified[0].valkeyID = unlisted[0].id
	}
}
