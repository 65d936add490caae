package nats

import (
	"context"
	"errors"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"sync"
	"time"

	"tidal/roll/internal/facts"
)

// A server that starts without its files is refilled by its peers within moments, and then has all streams again. The same
// cause will erase the next server, which may have a stream's only copy. This file finds such a start in the raft logs,
// whose entries bear the time at which this server has stored them.

const (
	kindStore = "files of the store"
	factStore = "the files of its store, so that its peers had to fill it again"
)

// raftLogs holds the logs that a server keeps in files, by the name of their raft group.
type raftLogs map[string]raftGroup

// storeBeforeStop is what a look has shown of a server's store.
type storeBeforeStop struct {
	serverID string
	logs     raftLogs
	// fileStreams has the facts of the streams that had messages in files.
	fileStreams []facts.Fact
}

// storeHistory has the first look at each node's store. It is safe for concurrent use.
type storeHistory struct {
	mu     sync.Mutex
	stores map[string]storeBeforeStop
}

// first returns the earlier look at a node, and notes the present one if there is none.
func (h *storeHistory) first(node string, present storeBeforeStop) storeBeforeStop {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stores == nil {
		h.stores = map[string]storeBeforeStop{}
	}

	if _, wasSeen := h.stores[node]; !wasSeen {
		h.stores[node] = present
	}
	return h.stores[node]
}

// addStore adds the fact that a server has started from its own files, unless its logs show the opposite. A server
// outside a cluster has no peers that could hide such a loss.
func (c *cluster) addStore(ctx context.Context, set *facts.Set, own *inventory) {
	if own.meta() == nil {
		return
	}

	logs, err := c.readRaftLogs(ctx, own.server)
	if err != nil {
		set.AddUnread(kindStore, err)
		return
	}

	present := storeBeforeStop{serverID: own.info.Value.ID, logs: logs}
	for _, g := range own.lastingGroups() {
		if g.isStream() && !g.isInMemory && g.replicas[0].stored.Messages > 0 {
			present.fileStreams = append(present.fileStreams, g.fact())
		}
	}
	before := c.stores.first(own.node, present)

	// A plan lists a stream in files as a loss only if the stop erases the store, and the operator has then accepted that.
	expectsData := len(before.fileStreams) > 0 && !slices.ContainsFunc(before.fileStreams, c.recipe.AcceptsLoss)
	hasRestarted := before.serverID != present.serverID
	wasRefilled := expectsData && hasRestarted && logs.wereRefilled(before.logs, own.info.Value.Start)
	set.AddIf(!c.losses.hasEverShown(present.serverID, factStore, wasRefilled), kindStore, factStore)
}

// readRaftLogs reads the logs of the metadata, and of the streams and consumers in files.
func (c *cluster) readRaftLogs(ctx context.Context, own *server) (raftLogs, error) {
	pages := []string{"/raftz"}
	for _, account := range own.jetStream.Value.Accounts {
		if len(account.Streams) > 0 {
			pages = append(pages, "/raftz?acc="+url.QueryEscape(account.ID))
		}
	}

	// The name of a group has its number of replicas, followed by F for files or M for memory.
	isInFiles := regexp.MustCompile(`^(_meta_$|[SC]-R\d+F-)`).MatchString
	logs := raftLogs{}
	for _, page := range pages {
		groups := readPage[raftGroups](ctx, c, c.recipe.Node(own.node), page)
		if groups.Err != nil {
			return nil, groups.Err
		}
		for _, ofAccount := range groups.Value {
			maps.Copy(logs, ofAccount)
		}
		if len(logs) == 0 { // Even the metadata's group is missing.
			return nil, errors.New("that needs the page /raftz of NATS 2.10.17")
		}
	}
	maps.DeleteFunc(logs, func(name string, _ raftGroup) bool { return !isInFiles(name) })
	return logs, nil
}

// wereRefilled reports whether some log has been fetched again since the start, and none has survived it. A log that is
// merely new proves nothing, because a server compacts its logs as it stops.
func (logs raftLogs) wereRefilled(before raftLogs, start time.Time) bool {
	isAnyRefilled := false
	for name, now := range logs {
		if now.hasEntryBefore(start) {
			return false
		}
		if former, wasSeen := before[name]; wasSeen && now.wasFetchedAgain(former) {
			isAnyRefilled = true
		}
	}
	return isAnyRefilled
}

// hasEntryBefore also counts the last entry of a compacted log, whose time the server keeps.
func (g raftGroup) hasEntryBefore(start time.Time) bool {
	isEarlier := func(stored time.Time) bool { return !stored.IsZero() && stored.Before(start) }
	return isEarlier(g.Log.FirstTime) || isEarlier(g.Log.LastTime)
}

// wasFetchedAgain judges a log that has no entry from before the start.
func (g raftGroup) wasFetchedAgain(former raftGroup) bool {
	if g.Log.Messages > 0 {
		return g.Log.FirstSequence <= former.Committed
	}

	// A snapshot leaves a log without a time. A server that had reached its index would not have needed it.
	hasOnlySnapshot := g.Log.LastTime.IsZero() && g.Log.LastSequence > 0
	return hasOnlySnapshot && !former.Log.LastTime.IsZero() && g.Log.LastSequence <= former.Committed
}
