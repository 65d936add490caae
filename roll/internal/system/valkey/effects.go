package valkey

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/system"
)

// effects names what a stop costs, once the rules have found no damage.
func (s *snapshot) effects(q *system.Question) system.Effects {
	effects := system.Effects{Warnings: s.warnings(q)}
	for _, primary := range s.affectedPrimaries(q) {
		shard := "shard " + s.entryOf(primary).shardName()
		switch {
		case !primary.answers():
			effects.Losses = append(effects.Losses, s.lossesOfFailedPrimary(shard, primary)...)
		case q.IsSwitchover():
			// The shard keeps all its nodes, so it costs nothing.
			if successor, err := s.successorOf(q, primary, nil); err == nil {
				effects.Successor = successor.ID
			}
		case s.stopsWithoutSuccessor(q, primary):
			effects.Outages = append(effects.Outages, s.outageWithoutSuccessor(shard, primary))
			effects.Losses = append(effects.Losses, s.lossesWithoutSuccessor(q, shard, primary)...)
		default:
			effects.Outages = append(effects.Outages, s.refusedWrites(q, shard, primary)...)
			effects.Losses = append(effects.Losses, s.lossesOfSilentReplicas(q, shard, primary)...)
		}
	}
	s.addEffectsOfCopies(q, &effects)

	for _, n := range s.nodes {
		effects.Unchecked = append(effects.Unchecked, n.fitness.unread...)
		if n.fitness.disk != nil {
			effects.Unchecked = append(effects.Unchecked, n.fitness.disk.Unchecked...)
		}
		if n.folder != nil {
			effects.Unchecked = append(effects.Unchecked, n.folder.Unchecked...)
		}
	}
	return effects
}

// affectedPrimaries returns the primaries of the shards that have a stopping node. It has a silent primary
// only if that stops itself.
func (s *snapshot) affectedPrimaries(q *system.Question) []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool {
		own := s.entryOf(n)
		if own == nil || !own.holdsSlots() {
			return true
		}
		hasStoppingReplica := slices.ContainsFunc(s.stopping(q), func(stopping *node) bool {
			member := s.entryOf(stopping)
			return member != nil && member.primaryID == own.id
		})
		return !q.Stops(n.ID) && (!hasStoppingReplica || !n.answers())
	})
}

func (s *snapshot) stopsWithoutSuccessor(q *system.Question, primary *node) bool {
	return q.Stops(primary.ID) && len(s.stayingReplicasOf(q, primary.myself())) == 0
}

// needsSettingsOf reports whether the effects of a stop depend on settings of a node that INFO does not show.
func (s *snapshot) needsSettingsOf(q *system.Question, n *node) bool {
	if !n.answers() || q.Excuses(n.ID) {
		return false
	}
	return slices.ContainsFunc(s.affectedPrimaries(q), func(primary *node) bool {
		isInShard := n == primary || n.myself().primaryID == primary.valkeyID
		dependsOnPersistence := n == primary && s.stopsWithoutSuccessor(q, primary)
		return dependsOnPersistence || (isInShard && n.needsReplicasToWrite())
	})
}

const addReplicaRemedy = "give the shard a replica on another machine first"

// whyNoSuccessor completes a sentence about a primary from which no replica would take over.
func (s *snapshot) whyNoSuccessor(primary *node) string {
	var names []string
	for _, replica := range s.replicasOf(primary.myself()) {
		names = append(names, s.describe(replica))
	}
	if len(names) == 0 {
		return "has no replica"
	}
	return "has no replica that stays up, but only " + strings.Join(names, " and ")
}

func (s *snapshot) outageWithoutSuccessor(shard string, primary *node) system.Harm {
	return system.Harm{
		Subject: shard,
		Detail: fmt.Sprintf("would be unavailable, because %s %s; with cluster-require-full-coverage, so would the others",
			primary.ID, s.whyNoSuccessor(primary)),
		Remedy: addReplicaRemedy,
	}
}

// lossesWithoutSuccessor returns a harm unless the primary is known to read its keys again. The files of a
// replica do not help, because that copies its primary as soon as both are back.
func (s *snapshot) lossesWithoutSuccessor(q *system.Question, shard string, primary *node) []system.Harm {
	cause := primary.whyKeysAreVolatile(q)
	if cause == "" {
		return nil
	}
	return []system.Harm{{
		Subject: shard,
		Detail:  fmt.Sprintf("would lose its keys, now %d, because %s %s and %s", primary.info.keyCount(), primary.ID, cause, s.whyNoSuccessor(primary)),
		Remedy:  addReplicaRemedy,
	}}
}

// whyKeysAreVolatile says why a stop by SIGTERM would not leave all keys of the node on its disk, or returns "".
func (n *node) whyKeysAreVolatile(q *system.Question) string {
	settings := n.settings.Value
	onShutdown := strings.Fields(settings["shutdown-on-sigterm"])
	savesOnShutdown := slices.Contains(onShutdown, "save") || (settings["save"] != "" && !slices.Contains(onShutdown, "nosave"))
	appends := n.info["aof_enabled"] == "1"

	switch {
	case n.settings.Err != nil && (!appends || q.Reboots):
		return "refuses CONFIG GET, which would show whether and where it saves,"
	case !appends && !savesOnShutdown:
		return "saves nothing when it stops"
	case n.hasFailedToSave() || (appends && n.info["aof_last_bgrewrite_status"] == "err"):
		return "has failed to write to its disk"
	case n.folder != nil && n.folder.ErasedPlace != "":
		return "saves to " + n.folder.ErasedPlace
	}
	return ""
}

// lossesOfFailedPrimary returns a harm if a primary that has failed, and was not replaced, may come back
// with less than a running node has now. tidal cannot ask what it has on its disk.
func (s *snapshot) lossesOfFailedPrimary(shard string, primary *node) []system.Harm {
	own := s.entryOf(primary)
	if replica := s.replicaWithKeys(own); replica != nil {
		return []system.Harm{{
			Subject: shard,
			Detail:  fmt.Sprintf("would lose the keys on %s that its failed primary %s has not saved, because a replica copies its primary", s.describe(replica), primary.ID),
			Remedy:  s.replacementHint(own),
		}}
	}

	if primary.hasEnded() {
		return nil
	}
	return []system.Harm{{
		Subject: shard,
		Detail:  fmt.Sprintf("would lose the keys that %s has only in its memory; it may still run, and tidal cannot ask it", primary.ID),
		Remedy:  "find out why it does not answer",
	}}
}

// lossesOfSilentReplicas returns a harm if a replica that is down would copy a primary that has come back empty since.
// The files of that replica may be all that is left of the shard.
func (s *snapshot) lossesOfSilentReplicas(q *system.Question, shard string, primary *node) []system.Harm {
	hasFedNoReplica := primary.info["sync_full"] == "0" && primary.info["sync_partial_ok"] == "0"
	if !hasFedNoReplica || primary.continuesHistory() || primary.info.lastingKeyCount() > 0 {
		return nil
	}

	for _, replica := range s.replicasOf(primary.myself()) {
		if listed := s.byID(replica.id); listed != nil && !listed.answers() && q.Stops(listed.ID) {
			return []system.Harm{{
				Subject: shard,
				Detail:  fmt.Sprintf("would lose any keys in the files of %s, because its primary %s has started empty, and a replica copies its primary", listed.ID, primary.ID),
				Remedy:  "first copy the snapshot and the append-only files of " + listed.ID + " to a safe place",
			}}
		}
	}
	return nil
}

// replicaWithKeys returns a replica of a primary that may hold keys in its memory, or nil.
func (s *snapshot) replicaWithKeys(primary *entry) *entry {
	for _, replica := range s.replicasOf(primary) {
		listed := s.byID(replica.id)
		if listed == nil {
			return replica
		}
		isEmpty := listed.answers() && listed.info.keyCount() == 0 && !listed.isLoading()
		if !isEmpty && !listed.hasEnded() {
			return replica
		}
	}
	return nil
}

// refusedWrites returns a harm if the shard would keep fewer replicas than min-replicas-to-write demands.
func (s *snapshot) refusedWrites(q *system.Question, shard string, primary *node) []system.Harm {
	remaining := 0
	for _, replica := range s.stayingReplicasOf(q, primary.myself()) {
		if listed := s.byID(replica.id); listed == nil || listed.isReady() {
			remaining++
		}
	}

	writer := primary
	if q.Stops(primary.ID) {
		writer, _ = s.successorOf(q, primary, nil) // checkStoppingPrimaries has found one.
		remaining--
	}
	if !writer.needsReplicasToWrite() {
		return nil
	}

	if writer.settings.Err != nil {
		return []system.Harm{{
			Subject: shard,
			Detail:  fmt.Sprintf("may refuse writes: %s has min-replicas-to-write, and refuses CONFIG GET, which would show its value", writer.ID),
			Remedy:  "give tidal's user the right +config|get",
		}}
	}

	// A setting that is in force is at least 1, whatever CONFIG GET has answered.
	needed, _ := strconv.Atoi(writer.settings.Value["min-replicas-to-write"])
	needed = max(needed, 1)
	goodReplicas, _ := strconv.Atoi(primary.info["min_slaves_good_slaves"])
	refusesAlready := writer == primary && goodReplicas < needed
	if remaining >= needed || refusesAlready {
		return nil
	}
	return []system.Harm{{
		Subject: shard,
		Detail:  fmt.Sprintf("would refuse writes: min-replicas-to-write is %d on %s, and %d of its replicas would remain", needed, writer.ID, remaining),
		Remedy:  "add a replica to the shard, or lower min-replicas-to-write with CONFIG SET for the time of the roll",
	}}
}

// hasSameMemoryRulesAs reports whether a successor has at least the room of the node, and the same policy once that is used up.
func (n *node) hasSameMemoryRulesAs(successor *node) bool {
	return n.hasLimitOfAtMost(successor.info.number("maxmemory")) && n.info["maxmemory_policy"] == successor.info["maxmemory_policy"]
}

func (s *snapshot) warnings(q *system.Question) []string {
	var warnings []string
	for _, primary := range s.stoppingPrimaries(q) {
		if primary.info["rdb_last_bgsave_status"] == "err" {
			warnings = append(warnings, "if "+primary.ID+" refuses writes since its failed snapshot, the canary pauses the roll; "+failedSnapshotHint)
		}

		if primary.folder != nil && !primary.folder.UnitIsKnown && system.IsTemporaryFolder(primary.settings.Value["dir"]) {
			warnings = append(warnings, primary.ID+" saves to a temporary folder, which its restart empties if its unit has PrivateTmp")
		}

		successor, err := s.successorOf(q, primary, nil)
		if err != nil {
			continue
		}
		if successor.myself().has("nofailover") {
			warnings = append(warnings, successor.ID+" takes over from "+primary.ID+" despite its cluster-replica-no-failover, because no other replica can")
		}
		if limit := successor.info.number("maxmemory"); limit > 0 && !primary.hasSameMemoryRulesAs(successor) {
			warnings = append(warnings, fmt.Sprintf("%s takes over from %s with another maxmemory or maxmemory-policy: %d bytes and %s",
				successor.ID, primary.ID, limit, successor.info["maxmemory_policy"]))
		}
		if successor.needsReplicasToWrite() {
			warnings = append(warnings, "under min-replicas-to-write, a new primary refuses writes until its replicas have followed")
		}
		if primary.info.number("blocked_clients") > 0 {
			warnings = append(warnings, "a failover interrupts the clients that wait in BLPOP, XREAD or the like")
		}
	}
	return warnings
}
