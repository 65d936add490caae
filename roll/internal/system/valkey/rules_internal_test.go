package valkey

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

func stopOf(nodes ...string) system.Question { return system.Question{Nodes: nodes} }

// In the recordings, a, b and c are the primaries of d, e and f, and no node has persistence. The patterns
// are for a, b and d. An empty one stands for a node that the recording lacks.
func TestRulesOnRecordedClusters(t *testing.T) {
	if *recordAs != "" {
		record(t)
		return
	}

	const (
		aIsFull     = `\?: a: ERR max number of clients.*`
		noPassword  = `\?: b: it refuses the login; export REDISCLI_AUTH.*`
		dIsNotReady = "no: d is not ready: .*"
		dIsForeign  = "no: a and d are not in the same cluster"
		oneNode     = "no: the same node answers for e and f"
		noSuccessor = "no: no replica can take over from a: "
		unavailable = "outage: shard 0-5460 would be unavailable, because a has no replica; [^:]*"
		noWrites    = "outage: shard 0-5460 would refuse writes: min-replicas-to-write is 1 on "
	)
	cases := map[string][3]string{
		"healthy":                        {"yes", "yes", "yes"},
		"a-at-maxclients":                {"no: a does not answer tidal, but is the primary of shard 0-5460 .*", aIsFull, aIsFull},
		"a-at-maxclients-after-failover": {"yes", aIsFull, aIsFull},
		"a-failed-and-not-replaced":      {"loss: shard 0-5460 would lose the keys on d .*", "no: .*", "no: the primary of d is out of reach.*"},
		"a-alone":                        {"loss: shard 0-5460 would lose its keys, now 101, because a saves nothing [^;]*; " + unavailable, "yes"},
		"a-alone-with-snapshots":         {unavailable, "yes"},
		"a-alone-with-log":               {unavailable, "yes"},
		"a-unlisted":                     {"", "yes", `\?: the primary of d is the node at .*`},
		"b-has-a-password":               {noPassword, "no: b does not answer tidal, but is the primary .*", noPassword},
		"d-cannot-log-in":                {dIsNotReady, dIsNotReady, "yes"},
		"d-down":                         {dIsNotReady, dIsNotReady, "yes"},
		"d-has-little-memory":            {noSuccessor + "d holds more than its maxmemory.*", "yes", "yes"},
		"d-has-lost-nodes-conf":          {dIsForeign, dIsForeign, dIsForeign},
		"d-paused":                       {noSuccessor + "d does not keep up with the primary", "yes", "yes"},
		"d-unlisted":                     {noSuccessor + "the node at .* is not in the recipe", "yes"},
		"min-replicas":                   {noWrites + "d, and 0 .*", "yes", noWrites + "a, and 0 .*"},
		"one-node-twice":                 {oneNode, oneNode, oneNode},
		"slot-moves":                     {"no: a slot is moving to or from a", "no: a slot is moving to or from b", "yes"},
	}
	for _, version := range recordedVersions {
		for name, patterns := range cases {
			recording := systemtest.Load(t, version+"/"+name)
			for i, node := range []string{"a", "b", "d"} {
				if patterns[i] != "" {
					systemtest.Match(t, version+"/"+name+": "+node, systemtest.Verdict(t, replay(recording), stopOf(node)), patterns[i])
				}
			}
		}
	}
}

func TestMigrationOfRedisBlocksTheFailover(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Edit(t, "^a CLUSTER INFO", `"cluster_state:ok"`, `$0, "cluster_slot_migration_active_tasks:1"`)

	systemtest.Match(t, "a", systemtest.Verdict(t, replay(recording), stopOf("a")), "no: a slot is moving to or from a")
	systemtest.Match(t, "b", systemtest.Verdict(t, replay(recording), stopOf("b")), "yes")
}

func TestStateOfRecordedNodes(t *testing.T) {
	const unsupported = "down: only Valkey Cluster is supported.*"
	for _, version := range recordedVersions {
		for _, c := range []struct{ recording, node, want string }{
			{"healthy", "a", "primary"},
			{"healthy", "d", "replica"},
			{"a-at-maxclients", "a", `\?: ERR max number of clients.*`},
			{"d-cannot-log-in", "d", "replica, not ready: its link to the primary is down"},
			{"a-failed-and-not-replaced", "b", "primary, not ready: its cluster_state is not ok"},
			{"standalone-and-sentinel", "a", unsupported},
			{"standalone-and-sentinel", "b", unsupported},
		} {
			systemtest.Match(t, version+"/"+c.recording, systemtest.Condition(t, replay(systemtest.Load(t, version+"/"+c.recording)), c.node), c.want)
		}

		paused := replay(systemtest.Load(t, version+"/d-paused"))
		primary, replica := paused.State(t.Context(), "a"), paused.State(t.Context(), "d")
		if !primary.Leads || replica.Leads || replica.Group != "0-5460" || replica.Group != primary.Group || replica.Lag.Value == 0 || replica.Version != version {
			t.Errorf("the primary is %+v, and its paused replica %+v", primary, replica)
		}
	}
}

func TestNoFailedQueryLeadsToYes(t *testing.T) {
	for _, version := range recordedVersions {
		systemtest.FailEachQuery(t, version+"/healthy", "a", replay)
	}
}

// A replica that tidal cannot ask may stop, because its peers tell that it holds no slots. So this test
// leaves out the queries of d itself.
func TestNoFailedQueryOfAnotherNodeLetsAReplicaStop(t *testing.T) {
	for _, version := range recordedVersions {
		intact := systemtest.Load(t, version+"/healthy")
		systemtest.Match(t, "with all answers", systemtest.Verdict(t, replay(intact), stopOf("d")), "yes")

		for _, query := range slices.DeleteFunc(intact.Asked(), func(query string) bool { return strings.HasPrefix(query, "d ") }) {
			damaged := systemtest.Load(t, version+"/healthy")
			damaged.Answers[query] = systemtest.Answer{Error: system.ErrTimeout.Error()}
			systemtest.Match(t, query, systemtest.Verdict(t, replay(damaged), stopOf("d")), `(no|\?): .*`)
		}
	}
}

func TestSettingsThatCannotBeReadNeverLeadToAPlainYes(t *testing.T) {
	for name, ifForbidden := range map[string]string{
		"a-alone-with-snapshots": "loss: .* refuses CONFIG GET.*",
		"a-alone-with-log":       "outage: [^:]*",
		"min-replicas":           "outage: shard 0-5460 may refuse writes: .*",
	} {
		recording := systemtest.Load(t, "9.1.0/"+name)
		for _, node := range []string{"a ", "d "} {
			recording.Answers[node+commandSettings] = systemtest.Answer{Error: "NOPERM", IsUnknown: true}
		}
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("a")), ifForbidden)

		recording.Answers["a "+commandSettings] = systemtest.Answer{Error: system.ErrTimeout.Error()}
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("a")), `\?: the settings of a decide this.*`)
	}
}

func TestRulesOnSetsAndExcusedNodes(t *testing.T) {
	for _, version := range recordedVersions {
		for _, c := range []struct {
			recording string
			question  system.Question
			want      string
		}{
			{"healthy", stopOf("a", "e"), "yes"},
			{"healthy", stopOf("a", "d"), "loss: shard 0-5460 would lose its keys, now 100.* stays up, but only d; outage: .*"},
			{"healthy", system.Question{Nodes: []string{"a"}, Undrained: []string{"a"}}, "no: a holds slots, and would stop without a failover"},
			{"healthy", system.Question{Nodes: []string{"d"}, Undrained: []string{"d"}}, "yes"},
			{"d-down", system.Question{Nodes: []string{"b"}, Excused: []string{"d"}}, "yes"},
			{"d-down", system.Question{Nodes: []string{"a"}, Excused: []string{"d"}}, "loss: shard 0-5460 .*"},
			{"a-at-maxclients", system.Question{Nodes: []string{"d"}, Excused: []string{"a"}}, `\?: a, the primary of d, does not answer.*`},

			// The recorded nodes keep their files below /tmp.
			{"a-alone-with-log", system.Question{Nodes: []string{"a"}, Reboots: true}, "loss: .* saves to the temporary folder /tmp/.*"},
		} {
			recording := systemtest.Load(t, version+"/"+c.recording)
			systemtest.Match(t, version+"/"+c.recording, systemtest.Verdict(t, replay(recording), c.question), c.want)
		}
	}
}

// Each case changes one real answer into a state that is hard to hold still for a recording.
func TestRulesOnEditedAnswers(t *testing.T) {
	const (
		noSuccessor = "no: no replica can take over from a: d "
		saved       = "a-alone-with-snapshots"
		onShutdown  = "shutdown-on-sigterm:default"
		lineOfD     = `(\.4:\S+ )slave (\w+)`
	)
	for name, c := range map[string]struct {
		recording, queries, pattern, replacement, node, want string
	}{
		"a replica has another history":     {"healthy", "^d INFO", "master_replid:", "master_replid:0", "a", noSuccessor + "has another history.*"},
		"an idle replica is paused":         {"healthy", "^d INFO", "paused_actions:none", "paused_actions:write", "a", noSuccessor + "has paused.*"},
		"a replica cannot save":             {"healthy", "^d INFO", "bgsave_status:ok", "bgsave_status:err", "a", noSuccessor + "has failed to write.*"},
		"a replica is loading":              {"healthy", "^d INFO", `"loading:0`, `"loading:1`, "b", "no: d is not ready: it is loading.*"},
		"a primary cannot append":           {"healthy", "^a INFO", "write_status:ok", "write_status:err", "b", "no: a is not ready: it cannot write.*"},
		"a voter misses a replica":          {"healthy", "^b CLUSTER NODES", lineOfD, "${1}master -", "a", noSuccessor + "is not yet known.*"},
		"a node suspects another":           {"healthy", "^b CLUSTER NODES", lineOfD, "${1}slave,fail? $2", "c", "no: b cannot reach d"},
		"a node has not heard of a change":  {"healthy", "^f CLUSTER NODES", "0-5460", "0-5459", "e", "no: a and f disagree .*"},
		"only the target knows of a move":   {"slot-moves", "^a CLUSTER NODES", ` \[[^\]"]*\]`, "", "a", "no: a slot is moving to or from a"},
		"a slot moves atomically":           {"healthy", "^a INFO", `"maxmemory:0"`, `$0, "mem_cluster_slot_export:1664"`, "a", "no: a slot is moving to or from a"},
		"both nodes are at the same limit":  {"d-has-little-memory", "^a INFO", "maxmemory:0", "maxmemory:1000000", "a", "yes"},
		"a primary is told not to save":     {saved, "^a CONFIG", onShutdown, "shutdown-on-sigterm:nosave now", "a", "loss: .* saves nothing .*"},
		"a primary is told to save":         {"a-alone", "^a CONFIG", onShutdown, "shutdown-on-sigterm:save", "a", "outage: .*"},
		"a primary cannot save":             {saved, "^a INFO", "bgsave_status:ok", "bgsave_status:err", "a", "loss: .* has failed to write .*"},
		"only some peers have lost it":      {"a-failed-and-not-replaced", "^b CLUSTER NODES", "master,fail ", "master,fail? ", "a", "no: a does not answer tidal.*"},
		"a failed primary may still run":    {"a-failed-and-not-replaced", "^d INFO", "db0:keys=", "x:", "a", "loss: .* only in its memory.*"},
		"a primary has failed to save":      {"healthy", "^a INFO", "bgsave_status:ok", "bgsave_status:err", "a", "yes: .* stop-writes-on-bgsave-error no`"},
		"a primary has started empty":       {"d-down", "^a INFO", `"db0:[^"]*"`, `"sync_full:0", "sync_partial_ok:0"`, "d", "loss: .* any keys in the files of d.*"},
		"a primary was always empty":        {"d-down", "^a INFO", `"db0:[^"]*"`, `"sync_full:1", "sync_partial_ok:0"`, "d", "yes"},
		"the successor has no log":          {"healthy", "^a INFO", "aof_enabled:0", "aof_enabled:1", "a", noSuccessor + "lacks the setting appendonly yes"},
		"clients wait in a blocking read":   {"healthy", "^a INFO", "blocked_clients:0", "blocked_clients:2", "a", "yes: a failover interrupts .*"},
		"a ghost of a former node remains":  {"healthy", "NODES", `^\[`, `["1 :0@0 slave,fail,noaddr 2 0 0 0 disconnected",`, "a", "yes"},
		"a dead node is not in the recipe":  {"healthy", "NODES", `^\[`, `["1 ::1:7@8 master,fail - 0 0 0 disconnected",`, "a", `no: a cannot reach the node at \[::1\]:7`},
		"a node sends nonsense for members": {"healthy", "^c CLUSTER NODES", "0-5460", "9-1", "a", `\?: c: CLUSTER NODES has the slots "9-1"`},
	} {
		recording := systemtest.Load(t, "9.1.0/"+c.recording)
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf(c.node)), c.want)
	}
}

func TestNodeThatServedInThePlanGetsNoExceptionForARepair(t *testing.T) {
	for name, c := range map[string]struct{ recording, node, want string }{
		"a primary has failed": {"a-failed-and-not-replaced", "a", "no: a does not answer tidal.*"},
		"the cluster is down":  {"a-failed-and-not-replaced", "e", "no: a is not ready: .*"},
	} {
		recorded := replay(systemtest.Load(t, "9.1.0/"+c.recording))
		systemtest.Match(t, name, systemtest.Verdict(t, recorded, stopOf(c.node)), "yes|loss: .*")

		routine := system.Question{Nodes: []string{c.node}, ServedInPlan: []string{c.node}}
		systemtest.Match(t, name, systemtest.Verdict(t, recorded, routine), c.want)
	}
}

// Without a majority, the peers only suspect a dead primary, and a forced failover does nothing.
func TestDeadPrimaryWithoutAMajorityHasAWayOn(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	hintAfterDeathOf := func(node, address string) string {
		recording.Answers[node+" INFO"] = systemtest.Answer{Error: "connection refused"}
		recording.Edit(t, "NODES", `(`+address+`:\S+ )master `, "${1}master,fail? ")

		_, err := replay(recording).MayStop(t.Context(), stopOf("a"))
		refusal, isRefusal := errors.AsType[*system.RefusalError](err)
		if !isRefusal {
			t.Fatalf("a may start although its replica has the keys: %v", err)
		}
		return refusal.Hint
	}
	systemtest.Match(t, "one is dead", hintAfterDeathOf("a", `\.1`), ".*let d take over .* cluster failover force`.*")
	systemtest.Match(t, "two are dead", hintAfterDeathOf("b", `\.2`), ".*let d take over .* cluster failover takeover`.*")

	recording.Edit(t, "^d INFO", "db0:keys=", "x:")
	systemtest.Match(t, "no replica has keys", systemtest.Verdict(t, replay(recording), stopOf("a")), "yes")
}

func TestStopOfAnotherNodeNeverAdvisesToStartADeadPrimaryFirst(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Answers["a INFO"] = systemtest.Answer{Error: "connection refused"}
	recording.Edit(t, "NODES", `(\.1:\S+ )master `, "${1}master,fail? ")

	_, err := replay(recording).MayStop(t.Context(), stopOf("e"))
	refusal, isRefusal := errors.AsType[*system.RefusalError](err)
	if !isRefusal {
		t.Fatalf("e may stop although a is dead: %v", err)
	}
	systemtest.Match(t, "the hint", refusal.Hint, ".*let d take over .*")
}

func TestAlarmNamesAShardWithoutAPrimaryAndALostMajority(t *testing.T) {
	alarmOfC := func(recording *systemtest.Recording) string { return replay(recording).State(t.Context(), "c").Alarm }
	systemtest.Match(t, "one has failed", alarmOfC(systemtest.Load(t, "9.1.0/a-failed-and-not-replaced")), "shard 0-5460 has no primary .*")
	systemtest.Match(t, "a replica has failed", alarmOfC(systemtest.Load(t, "9.1.0/d-down")), "")

	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Edit(t, "NODES", `(\.1:\S+ )master `, "${1}master,fail? ")
	systemtest.Match(t, "one is suspected", alarmOfC(recording), "")

	recording.Edit(t, "NODES", `(\.2:\S+ )master `, "${1}master,fail? ")
	systemtest.Match(t, "two are suspected", alarmOfC(recording), "c cannot reach 2 of the 3 primaries.*")
}

func TestMembersThatTheRecipeLacks(t *testing.T) {
	for name, want := range map[string]string{"healthy": `\[\]`, "d-down": `\[\]`, "d-unlisted": `\[{ 127\.[.\d]+\.4 \d+}\]`} {
		members, err := replay(systemtest.Load(t, "9.1.0/"+name)).UnlistedMembers(t.Context())
		systemtest.Match(t, name, fmt.Sprint(members, err), want+" <nil>")
	}
}

func TestSilentNodeBehindNATIsFoundOnlyIfNoOtherIsLeft(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/d-down")
	recording.Nodes[3].Values["host"] = "192.0.2.4"
	systemtest.Match(t, "one is left", systemtest.Verdict(t, replay(recording), stopOf("d")), "yes")

	recording.Nodes = recording.Nodes[:5]
	systemtest.Match(t, "two are left", systemtest.Verdict(t, replay(recording), stopOf("d")), `\?: d does not answer, and its peers know no single node.*`)
}

func TestSuccessorIsAPreferredReplicaThatMayFailOver(t *testing.T) {
	// e becomes a second replica of a, with the data of d.
	recording := systemtest.Load(t, "9.1.0/healthy")
	idOfA := replay(recording).(*cluster).observeNode(t.Context(), recording.Nodes[0]).valkeyID
	recording.Edit(t, "NODES", `(\.5:\S+ \S*slave) \w+`, "$1 "+idOfA)
	recording.Answers["e INFO"] = recording.Answers["d INFO"]

	successor := func(preferred ...string) string {
		found, err := replay(recording).(*cluster).chooseSuccessor(t.Context(), system.HandoverRequest{Leader: "a", Preferred: preferred})
		if err != nil || found == nil {
			return fmt.Sprint(err)
		}
		return found.ID
	}
	systemtest.Match(t, "the first", successor("e", "d"), "e")
	systemtest.Match(t, "none stays", successor(), "<nil>")

	recording.Edit(t, "^e CLUSTER NODES", "myself,slave", "myself,slave,nofailover")
	systemtest.Match(t, "the first is reluctant", successor("e", "d"), "d")
	systemtest.Match(t, "only the reluctant one stays", successor("e"), "e")
}

// The expected slots are the answers of CLUSTER KEYSLOT.
func TestKeysOfTheCanaryLieInTheirShards(t *testing.T) {
	for key, want := range map[string]int{"123456789": 12739, "foo": 12182, "": 0} {
		if got := slotOf(key); got != want {
			t.Errorf("%q is in slot %d, want %d", key, got, want)
		}
	}
	for _, slot := range []int{0, slotCount - 1} {
		if key := keyInShard(&entry{slots: []slotRange{{first: slot, last: slot}}}); slotOf(key) != slot {
			t.Errorf("%s is not in slot %d", key, slot)
		}
	}
}

func FuzzAnswersOfValkey(f *testing.F) { systemtest.FuzzAnswers(f, "9.1.0/d-down", replay) }

func TestSkipIsOfferedOnlyIfTheShardHasAnotherReplica(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/d-down")
	checkHint := func(want string) {
		t.Helper()
		_, err := replay(recording).MayStop(t.Context(), stopOf("b"))

		refusal, isRefusal := errors.AsType[*system.RefusalError](err)
		if !isRefusal || refusal.Hint != want {
			t.Errorf("the answer is %#v, want the hint %q", err, want)
		}
	}

	checkHint(system.RepairHint("d"))

	const lineOfD = `"\w+ \S+\.4:\S+ slave\S* (\w+) [^"]*"`
	const secondReplicaOfA = `"1 ::1:7@8 slave $1 0 0 0 connected"`
	recording.Edit(t, "NODES", lineOfD, "$0, "+secondReplicaOfA)
	checkHint(system.SkipHint("d"))
}
