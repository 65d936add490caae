package patroni

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file decides whether a replica has what clients use on the leader.

// comparison is the result for one replica.
type comparison struct {
	obstacles []obstacle
	// unchecked has what tidal cannot see, or lacks the right to read.
	unchecked []system.Unchecked
	// failure is set if a member has not answered.
	failure error
}

// canRead reports whether the leader and the replica have both answered a query, and otherwise notes why not.
func (c *comparison) canRead(question, right string, ofLeader, ofReplica error) bool {
	err := cmp.Or(ofLeader, ofReplica)
	switch {
	case err == nil:
		return true
	case isDenied(err):
		c.unchecked = append(c.unchecked, system.Unchecked{Question: question, Why: withRight(err, right)})
	case c.failure == nil:
		c.failure = system.Unknownf("tidal cannot tell %s: %v", question, err)
	}
	return false
}

func (c *comparison) addUnchecked(unchecked system.Unchecked) {
	if !slices.ContainsFunc(c.unchecked, func(noted system.Unchecked) bool { return noted.Question == unchecked.Question }) {
		c.unchecked = append(c.unchecked, unchecked)
	}
}

func (c *comparison) add(about topic, reason, remedy string) {
	c.obstacles = append(c.obstacles, obstacle{topic: about, reason: reason, remedy: remedy})
}

// addLackedFact is like add, for something that is also a fact of the given kind and name.
func (c *comparison) addLackedFact(about topic, lacked facts.Fact, reason, remedy string) {
	c.obstacles = append(c.obstacles, obstacle{topic: about, reason: reason, remedy: remedy, fact: lacked})
}

// compareWithLeader finds nothing unless observeEquipment has asked the replica.
func (s *snapshot) compareWithLeader(replica *node) comparison {
	var result comparison
	original, copied := s.leader().equipment, replica.equipment
	if copied == nil {
		return result
	}

	if full := copied.fullDisk; full.Err != nil {
		result.unchecked = append(result.unchecked, system.Unchecked{Question: "whether the successor's disk is full", Why: full.Err})
	} else if full.Value != "" {
		result.add("", "its disk is full: "+full.Value, "free some space there, or its promotion would fail")
	}

	judgeRestoreTrial(&result, copied.restoreTrial)

	if result.canRead("whether the successor has the leader's slots and settings", "", original.basics.Err, copied.basics.Err) {
		s.compareSlots(&result, &original.basics.Value, copied)
		s.compareSettings(&result, replica)
	}
	if result.canRead("whether the successor has the leader's libraries", rightToReadSettings, original.libraries.Err, copied.libraries.Err) {
		compareLibraries(&result, original, copied)
	}
	if result.canRead("whether the successor has the leader's rules of pg_hba.conf", rightToReadHostRules, original.hostRules.Err, copied.hostRules.Err) {
		if rules, areComparable := s.hostRulesAfterPromotion(&result, replica); areComparable {
			compareHostRules(&result, s.leader(), replica, rules)
			checkAdmitsFormerLeader(&result, s.leader(), replica, rules)
		}
	}
	if result.canRead("whether the successor sorts text as the leader does", "", original.collations.Err, copied.collations.Err) {
		compareCollations(&result, original.collations.Value, copied.collations.Value)
	}
	if copied.lackedUse != "" {
		result.add(topicLogins, "it lacks "+copied.lackedUse, system.LackedUseHint)
	}
	return result
}

// isMeantToFailOver reports whether Patroni or PostgreSQL should keep a copy of a slot on the replicas.
func (s *snapshot) isMeantToFailOver(slot logicalSlot) bool {
	_, isPermanent := s.config.Value.Slots[slot.Name]
	return isPermanent || slot.FailsOver
}

func (s *snapshot) compareSlots(result *comparison, leader *basicEquipment, replica *equipment) {
	const remedy = "its consumer would miss changes. Patroni renews the copy once the consumer has moved on past a CHECKPOINT; " +
		"otherwise the replica's log of Patroni has the cause"
	result.canRead("whether the successor has the log that its logical slots need", rightToListFiles, nil, replica.slotsWithoutLog.Err)

	for _, slot := range leader.LogicalSlots {
		if slot.IsInvalid || !s.isMeantToFailOver(slot) {
			continue
		}
		if fault := replica.faultOfSlot(slot); fault != "" {
			result.add(topicSlots, fault, remedy)
		}
	}
}

// faultOfSlot returns why the consumer of the leader's slot could not go on with this replica, or "". A copy that is
// behind only repeats some changes, for which every consumer must be prepared.
func (e *equipment) faultOfSlot(original logicalSlot) string {
	basics := &e.basics.Value
	at := slices.IndexFunc(basics.LogicalSlots, func(slot logicalSlot) bool { return slot.Name == original.Name })
	if at < 0 {
		return "it lacks the logical slot " + original.Name
	}

	copied := basics.LogicalSlots[at]
	switch {
	case copied.IsInvalid:
		return "its logical slot " + original.Name + " is invalid"
	case slices.Contains(e.slotsWithoutLog.Value, original.Name):
		return "it lacks the log that its logical slot " + original.Name + " needs"
	case copied.Plugin != original.Plugin || copied.Database != original.Database:
		return "its logical slot " + original.Name + " has another plugin or database"
	case copied.Confirmed > original.Confirmed:
		return "its logical slot " + original.Name + " is ahead of the leader's"
	case !basics.SendsFeedback:
		return "its hot_standby_feedback is off, so the leader may remove rows that the logical slot " + original.Name + " needs"
	}
	return ""
}

const remedyForSettings = "give it the same, and look for an ALTER SYSTEM or a parameter in its own patroni.yml"

func (s *snapshot) compareSettings(result *comparison, successor *node) {
	leader, replica := &s.leader().equipment.basics.Value, &successor.equipment.basics.Value
	lasts := func(parameters ...string) bool { return !s.isSettledAtPromotion(result, successor, parameters...) }

	for _, name := range leader.Settings {
		if !slices.Contains(replica.Settings, name) && !leader.changesAtNextStart(name) && lasts(parametersOfFact(name)...) {
			lacked := facts.Fact{Kind: kindSettings, Name: name, Settings: strings.Join(parametersOfFact(name), " ")}
			result.addLackedFact(topicSettings, lacked, "it lacks "+name, remedyForSettings)
		}
	}

	// A replica archives nothing, so the only evidence that its command works is that the leader has the same.
	bothArchive := leader.ArchiverDigest != "" && replica.ArchiverDigest != ""
	archiveDifferently := bothArchive && leader.ArchiverDigest != replica.ArchiverDigest
	if archiveDifferently && !slices.Contains(s.localSettings, "archive_command") && lasts(parametersOfFact("archive_command")...) {
		lacked := facts.Fact{Kind: kindSettings, Name: "the archive_command of the leader", Settings: "archive_command archive_library"}
		result.addLackedFact(topicSettings, lacked, "its archive_command differs from the leader's, and has never run",
			remedyForSettings+"; if it is meant to differ, name archive_command in the recipe's value "+valueLocalSettings)
	}

	// In synchronous mode, Patroni sets the names at the promotion.
	if leader.NamesStandbys && !replica.NamesStandbys && !s.config.Value.isSynchronous() && lasts("synchronous_standby_names") {
		result.add(topicSettings, "it lacks the setting synchronous_standby_names", remedyForSettings)
	}
	if replica.IsReadOnly && !leader.IsReadOnly && lasts("default_transaction_read_only") {
		result.add(topicSettings, "it has default_transaction_read_only, and so would take no writes", "reset that setting there")
	}
}

// changesAtNextStart reports whether a fact of the kind kindSettings waits for the leader's restart. A roll that applies
// such a change takes it from the replicas first.
func (e *basicEquipment) changesAtNextStart(fact string) bool {
	name := parametersOfFact(fact)[0]
	if name == "archive_command" { // PostgreSQL hides the command while archive_mode is off.
		name = "archive_mode"
	}
	return slices.Contains(e.PendingSettings, name)
}

func compareLibraries(result *comparison, leader, replica *equipment) {
	if slices.Contains(leader.basics.Value.PendingSettings, "shared_preload_libraries") {
		return
	}

	for _, name := range leader.libraries.Value {
		if !slices.Contains(replica.libraries.Value, name) {
			lacked := facts.Fact{Kind: kindLibraries, Name: name, Settings: "shared_preload_libraries"}
			result.addLackedFact(topicLibraries, lacked, "it lacks "+name, remedyForSettings)
		}
	}
}

func compareCollations(result *comparison, leader, replica map[string]string) {
	const remedy = "it could miss rows in indexes of text. In an upgrade of the operating system, plan a time to run REINDEX " +
		"and ALTER DATABASE … REFRESH COLLATION VERSION right after the switchover"

	for _, name := range slices.Sorted(maps.Keys(leader)) {
		// A replica may not have replayed the creation of a database yet.
		if version, isKnown := replica[name]; isKnown && version != leader[name] {
			reason := fmt.Sprintf("its collation version for %s is %q, and the leader's is %q", name, version, leader[name])
			result.add(topicCollations, reason, remedy)
			return
		}
	}
}

// checkIsEqual requires that the successor has what clients use on the leader.
func (s *snapshot) checkIsEqual(successor *node) error {
	result := s.compareWithLeader(successor)
	if found := s.firstUnaccepted(result.obstacles); found != nil {
		return system.Refuse(fmt.Sprintf("%s cannot take over from %s: %s", successor.name(), s.leader().id, found.reason), found.hint())
	}
	return result.failure
}

// distanceFromLeader ranks the replicas that could take over. It is 0 for one that is known to be the leader's equal.
func (s *snapshot) distanceFromLeader(replica *node) int {
	const (
		equal = iota
		partlyUnchecked
		acceptedDifference
		unknown
		different
	)

	result := s.compareWithLeader(replica)
	switch {
	case s.firstUnaccepted(result.obstacles) != nil:
		return different
	case result.failure != nil:
		return unknown
	case len(result.obstacles) > 0:
		return acceptedDifference
	case replica.equipment != nil && replica.equipment.basics.Err != nil:
		return partlyUnchecked
	}
	return equal
}
