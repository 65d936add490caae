package valkey

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// snapshot holds the answers of all nodes of the recipe.
type snapshot struct {
	nodes []*node
	// firstOffsets has the replication offset of each node at the first look, by Valkey's id.
	firstOffsets map[string]uint64
	// earlierLooks has the former snapshots of the same question.
	earlierLooks []*snapshot
	stillness    slotStillness
}

func (s *snapshot) lookCount() int { return len(s.earlierLooks) + 1 }

// atPreviousLook returns the answers that a node has given one look earlier, or nil.
func (s *snapshot) atPreviousLook(n *node) *node {
	if len(s.earlierLooks) == 0 {
		return nil
	}
	return s.earlierLooks[len(s.earlierLooks)-1].byID(n.valkeyID)
}

// node holds the answers of one node.
type node struct {
	system.Node

	// valkeyID is the node's id in the cluster. It is empty if the node is silent and was not identified.
	valkeyID string
	// silence says why the node gives no usable answer. If it is set, entries is empty.
	silence     error
	info        fields
	modules     []string
	clusterInfo fields
	entries     []entry
	// wrongAddress is a *wrongAddressError, or nil.
	wrongAddress error
	// settings is empty unless snapshot.needsSettingsOf asks for it.
	settings system.Reading[fields]
	// folder is nil unless the node is a primary that stops without a successor.
	folder *system.FolderFate
	// fitness is empty unless the node is a replica that could take over.
	fitness fitness
}

func (n *node) answers() bool { return n.silence == nil }

func (n *node) hangs() bool { return errors.Is(n.silence, system.ErrTimeout) }

func (n *node) hasEnded() bool { return system.NothingListens(n.silence) }

// myself returns the entry that a node has for itself. The node must answer.
func (n *node) myself() *entry {
	return &n.entries[slices.IndexFunc(n.entries, func(e entry) bool { return e.has("myself") })]
}

// shardName names the shard of a node that answers.
func (n *node) shardName() string {
	return cmp.Or(entryByID(n.entries, n.myself().primaryID), n.myself()).shardName()
}

// seesEnoughPrimariesForFailover reports whether a majority of the primaries remains after one has failed. Only that
// majority promotes a replica.
func (n *node) seesEnoughPrimariesForFailover() bool {
	primaries := 0
	for _, each := range n.entries {
		if each.holdsSlots() {
			primaries++
		}
	}

	return primaries >= 3
}

func (n *node) isReplica() bool { return n.answers() && n.myself().has("slave") }

func (n *node) isLoading() bool { return n.info["loading"] == "1" || n.info["async_loading"] == "1" }

// offset returns the position in its shard's stream of changes that the node has applied.
func (n *node) offset() uint64 {
	if n.isReplica() {
		return n.info.number("slave_repl_offset")
	}
	return n.info.number("master_repl_offset")
}

// continuesHistory reports whether a primary has taken over from another, or has loaded a snapshot with its position.
func (n *node) continuesHistory() bool { return strings.Trim(n.info["master_replid2"], "0") != "" }

// needsReplicasToWrite reports whether min-replicas-to-write is in force. INFO has this field only then.
func (n *node) needsReplicasToWrite() bool { return n.info["min_slaves_good_slaves"] != "" }

func (n *node) hasFailedToSave() bool {
	return n.info["rdb_last_bgsave_status"] == "err" || n.info["aof_last_write_status"] == "err"
}

// fault says why a node does not do its job, or returns nil.
func (n *node) fault() error {
	switch {
	case !n.answers():
		return n.silence
	case n.isLoading():
		return errors.New("it is loading its data")
	case n.clusterInfo["cluster_state"] != "ok":
		return errors.New("its cluster_state is not ok")
	case n.isReplica() && n.info["master_link_status"] != "up":
		return errors.New("its link to the primary is down")
	case n.info["aof_last_write_status"] == "err":
		return errors.New("it cannot write its append-only file")
	case n.myself().holdsSlots() && n.info["min_slaves_good_slaves"] == "0":
		return errors.New("it takes no writes, because min-replicas-to-write finds no replica")
	}
	return n.wrongAddress
}

func (n *node) isReady() bool { return n.fault() == nil }

// failedSnapshotHint does not recommend a failover, because a replica that cannot save crashes at its first write.
const failedSnapshotHint = "mend its disk and run BGSAVE, or run `CONFIG SET stop-writes-on-bgsave-error no`"

func (n *node) state() system.State {
	if !n.answers() {
		return system.State{Down: n.silence}
	}

	// The beginning of the random id is enough to tell two starts apart.
	const incarnationLength = 12
	runID := n.info["run_id"]

	state := system.State{
		Incarnation: system.Read(runID[:min(len(runID), incarnationLength)], nil),
		NotReady:    n.fault(),
		Version:     n.version(),
		Leads:       n.myself().holdsSlots(),
		Role:        "primary",
		Group:       n.shardName(),
	}
	if n.seesEnoughPrimariesForFailover() {
		state.NodesNeeded = 1
	}
	if n.isReplica() {
		state.Role = "replica"
	}
	if n.info["rdb_last_bgsave_status"] == "err" {
		state.Alarm = "the last snapshot of " + n.ID + " has failed, and by default a primary then refuses writes; " + failedSnapshotHint
	}
	state.Alarm = cmp.Or(n.alarmAboutPrimaries(), state.Alarm)
	return state
}

// alarmAboutPrimaries says which shards have no primary in the view of a node, or returns "". The node itself may be
// the one that is cut off, so the text does not advise a takeover without a check.
func (n *node) alarmAboutPrimaries() string {
	primaries := slices.DeleteFunc(slices.Clone(n.entries), func(e entry) bool { return !e.holdsSlots() })
	missing := slices.DeleteFunc(slices.Clone(primaries), func(e entry) bool { return !e.has("fail") && !e.has("fail?") })

	lacksMajority := len(missing) > 0 && len(primaries)-len(missing) <= len(primaries)/2
	if lacksMajority {
		return fmt.Sprintf("%s cannot reach %d of the %d primaries, and without most of them no replica takes over by itself; "+
			"see docs/systems/valkey.md#a-primary-has-failed before you start one", n.ID, len(missing), len(primaries))
	}

	// The flag fail needs the agreement of most primaries. A mere suspicion often passes.
	for _, primary := range missing {
		if primary.has("fail") {
			return "shard " + primary.shardName() + " has no primary that the cluster accepts: it is marked as failed, and no replica has taken over"
		}
	}
	return ""
}

// witnesses returns the nodes that answer, except those that the operator has left out.
func (s *snapshot) witnesses(q *system.Question) []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !n.answers() || q.Excuses(n.ID) })
}

// reference returns the node whose view of the cluster the rules use, or nil if no node answers. It prefers
// a ready one that knows the most nodes.
func (s *snapshot) reference() *node {
	var best *node
	for _, n := range s.nodes {
		if !n.answers() {
			continue
		}
		isBetter := best == nil || (n.isReady() && !best.isReady())
		knowsMore := best != nil && n.isReady() == best.isReady() && len(n.entries) > len(best.entries)
		if isBetter || knowsMore {
			best = n
		}
	}
	return best
}

// entries returns the cluster as the reference sees it.
func (s *snapshot) entries() []entry {
	if reference := s.reference(); reference != nil {
		return reference.entries
	}
	return nil
}

// entryOf returns a node's own entry, or else the one that its peers have for it. It may return nil.
func (s *snapshot) entryOf(n *node) *entry {
	if n.answers() {
		return n.myself()
	}
	return entryByID(s.entries(), n.valkeyID)
}

// byID returns the node of the recipe with that id of Valkey, or nil.
func (s *snapshot) byID(valkeyID string) *node {
	at := slices.IndexFunc(s.nodes, func(n *node) bool { return n.valkeyID != "" && n.valkeyID == valkeyID })
	if at < 0 {
		return nil
	}
	return s.nodes[at]
}

// unlistedEntries returns the members that no node of the recipe is known to be. It leaves out ghosts.
func (s *snapshot) unlistedEntries() []*entry {
	var unlisted []*entry
	entries := s.entries()
	for i := range entries {
		if e := &entries[i]; s.byID(e.id) == nil && !isGhost(e) {
			unlisted = append(unlisted, e)
		}
	}
	return unlisted
}

// isGhost reports whether an entry is what remains of a node that has come back under a new id.
func isGhost(e *entry) bool { return e.has("noaddr") && !e.holdsSlots() }

// describe returns the operator's name for a member.
func (s *snapshot) describe(e *entry) string {
	if listed := s.byID(e.id); listed != nil {
		return listed.ID
	}
	return "the node at " + e.address()
}

// isAway reports whether a member would stop, or is one that the operator has left out.
func (s *snapshot) isAway(q *system.Question, valkeyID string) bool {
	listed := s.byID(valkeyID)
	return listed != nil && (q.Stops(listed.ID) || q.Excuses(listed.ID))
}

func (s *snapshot) stopping(q *system.Question) []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !q.Stops(n.ID) })
}

func (s *snapshot) hasHangingNode() bool { return slices.ContainsFunc(s.nodes, (*node).hangs) }

func (s *snapshot) offsets() map[string]uint64 {
	offsets := map[string]uint64{}
	for _, n := range s.nodes {
		if n.answers() {
			offsets[n.valkeyID] = n.offset()
		}
	}
	return offsets
}

// allPeersSay reports whether every witness has an entry for a member, for which holds is true.
func (s *snapshot) allPeersSay(q *system.Question, valkeyID string, holds func(*entry) bool) bool {
	return !slices.ContainsFunc(s.witnesses(q), func(n *node) bool {
		seen := entryByID(n.entries, valkeyID)
		return seen == nil || !holds(seen)
	})
}
