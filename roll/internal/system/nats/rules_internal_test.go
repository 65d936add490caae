package nats

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// These patterns select the queries of a recording by the last digit of the node's address.
const (
	streamsOfA = `\.1:\d+/jsz.*config`
	streamsOfB = `\.2:\d+/jsz.*config`
	streamsOfC = `\.3:\d+/jsz.*config`
)

func stopOf(nodes ...string) system.Question { return system.Question{Nodes: nodes} }

// In each recording, a leads the streams with three replicas. The patterns are for the nodes a, b and c.
func TestRulesOnRecordedClusters(t *testing.T) {
	if *recordAs != "" {
		record(t)
		return
	}

	const (
		cIsUnhealthy = "no: c is unhealthy: .*"
		cMayRun      = `\?: c does not answer tidal, but may be server .*`
		cIsForeign   = "no: a is in the cluster x, and c is in no cluster"
		cIsMissing   = "no: JetStream's metadata has voters that are offline or behind: server n-c"
		oneServer    = "no: the same server answers for a and c"
		twoReplicas  = "outage: stream FILE2 in account LOGS has 2 replicas, and would be unavailable without "
	)
	cases := map[string][]string{
		"healthy":             {"yes", "yes", "yes"},
		"without-jetstream":   {"yes", "yes", "yes"},
		"c-down":              {cIsUnhealthy, cIsUnhealthy, "yes"},
		"c-frozen":            {cIsUnhealthy, cIsUnhealthy, cMayRun},
		"c-unreachable":       {cIsUnhealthy, cIsUnhealthy, cMayRun},
		"c-alone":             {cIsForeign, cIsForeign, cIsForeign},
		"c-unlisted":          {"yes", "yes"},
		"c-unlisted-and-down": {cIsMissing, cIsMissing},
		"one-server-twice":    {oneServer, oneServer, oneServer},
		"few-replicas-b-down": {"no: .*", "yes", "no: .*"},

		// NATS 2.9 keeps the route to a frozen server for longer.
		"c-frozen-and-dropped": {cIsUnhealthy, cIsUnhealthy, cMayRun + "|loss: node c would lose any stream .*"},

		"few-replicas": {
			"loss: stream MEMORY1 in account SHOP would lose all its messages, now 100, because it is kept only in the memory of a; " +
				twoReplicas + "a; outage: stream MEMORY1 in account SHOP has 1 replica, and would be unavailable without a",
			twoReplicas + "b",
			"loss: consumer READER of stream FILE1 in account LOGS would lose its record [^;]* memory of c; " +
				"outage: stream FILE1 in account LOGS has 1 replica, and would be unavailable without c",
		},
	}
	for _, version := range recordedVersions {
		for name, patterns := range cases {
			recording := systemtest.Load(t, version+"/"+name)
			for i, pattern := range patterns {
				node := recording.Nodes[i].ID
				systemtest.Match(t, version+"/"+name+": "+node, systemtest.Verdict(t, replay(recording), stopOf(node)), pattern)
			}
		}
	}
}

func TestStateOfRecordedServers(t *testing.T) {
	for name, patterns := range map[string][]string{
		"2.15.2/healthy":             {"stream leader", "meta leader", "follower"},
		"2.9.10/healthy":             {"leader", "follower", "follower"},
		"2.15.2/without-jetstream":   {"no JetStream"},
		"2.9.10/few-replicas-b-down": {".*, not ready: JetStream stream 'LOGS > FILE2' is not current; .* while b is down.* --only b`", "down: .*refused"},
	} {
		recording := systemtest.Load(t, name)
		for i, pattern := range patterns {
			systemtest.Match(t, name, systemtest.Condition(t, replay(recording), recording.Nodes[i].ID), pattern)
		}
	}

	// c leads a stream too, but no other server could.
	fewReplicas := replay(systemtest.Load(t, "2.15.2/few-replicas"))
	if !fewReplicas.State(t.Context(), "a").Leads || fewReplicas.State(t.Context(), "c").Leads {
		t.Error("only a should count as a leader")
	}
	if old := replay(systemtest.Load(t, "2.9.10/healthy")).State(t.Context(), "a"); !old.HasNoLag || old.Version != "2.9.10" {
		t.Errorf("the state of a server without /raftz is %+v", old)
	}
}

func TestNumberOfNeededServersDependsOnJetStreamAndTheSizeOfTheCluster(t *testing.T) {
	const unknown = 0

	for name, want := range map[string]int{"healthy": 2, "c-down": 2, "without-jetstream": 1, "e-of-five-down": unknown} {
		recorded := replay(systemtest.Load(t, "2.15.2/"+name))
		if got := recorded.State(t.Context(), "a").NodesNeeded; got != want {
			t.Errorf("%s: %d servers are needed, want %d", name, got, want)
		}
	}
}

func TestServerThatIsBehindOnlyForAnInstantIsReady(t *testing.T) {
	const behind = "JetStream stream 'LOGS > FILE3' is not current"
	recording := systemtest.Load(t, "2.9.10/healthy")

	for _, c := range []struct {
		complaint      string
		complaintCount int
		isReady        bool
	}{
		{behind, maxLooks - 1, true},
		{behind, maxLooks, false},
		{"failed to be ready for connections", 1, false},
		{"JetStream stream 'LOGS > FILE3' could not be recovered", 1, false},
	} {
		complaintsLeft := c.complaintCount
		fetch := func(_ context.Context, address string) ([]byte, error) {
			if !strings.HasSuffix(address, "/healthz") || complaintsLeft == 0 {
				return recording.Ask(address, nil)
			}
			complaintsLeft--
			return fmt.Appendf(nil, `{"status": "unavailable", "error": %q}`, c.complaint), nil
		}

		flickering := &cluster{recipe: system.Recipe{Nodes: recording.Nodes}, fetch: fetch}
		if state := flickering.State(t.Context(), "b"); (state.NotReady == nil) != c.isReady {
			t.Errorf("after %d times %q, the reason for not being ready is: %v", c.complaintCount, c.complaint, state.NotReady)
		}
	}
}

func TestNoFailedQueryLeadsToYes(t *testing.T) {
	for _, version := range recordedVersions {
		for _, node := range []string{"a", "b", "c"} {
			systemtest.FailEachQuery(t, version+"/healthy", node, replay)
		}
		systemtest.FailEachQuery(t, version+"/without-jetstream", "a", replay)
	}
}

func TestRulesOnSetsAndExcusedNodes(t *testing.T) {
	for _, version := range recordedVersions {
		for _, c := range []struct {
			recording string
			question  system.Question
			want      string
		}{
			{"healthy", stopOf("b", "c"), "no: JetStream's metadata would keep 1 of 3 voters, and its quorum is 2"},
			{"c-down", system.Question{Nodes: []string{"b"}, Excused: []string{"c"}}, "no: JetStream's metadata would keep 1 of 3 .*"},
			{"healthy", system.Question{Nodes: []string{"b"}, Excused: []string{"c"}}, "no: JetStream's metadata would keep 1 of 3 .*"},
			{"e-of-five-down", stopOf("b"), "no: e is unhealthy.*"},
			{"e-of-five-down", system.Question{Nodes: []string{"b"}, Excused: []string{"e"}}, "yes"},
			{"e-of-five-down", system.Question{Nodes: []string{"b", "d"}, Excused: []string{"e"}}, "no: JetStream's metadata would keep 2 of 5 .*"},

			// The recorded servers keep their files below /tmp.
			{"few-replicas", system.Question{Nodes: []string{"c"}, Reboots: true}, "loss: stream FILE1 .* only in the temporary folder /tmp/[^;]*; outage: [^;]*"},
		} {
			recording := systemtest.Load(t, version+"/"+c.recording)
			systemtest.Match(t, version+"/"+c.recording, systemtest.Verdict(t, replay(recording), c.question), c.want)
		}
	}
}

// Each case changes one real answer into a state that is hard to hold still for a recording.
func TestRulesOnEditedAnswers(t *testing.T) {
	const (
		peerC       = `"current": true,\s*"name": "n-c"`
		cIsBehind   = "no: stream CACHE in account LOGS would keep 1 of 3 replicas that have caught up; offline or behind: c"
		leaderA     = `"leader": "n-a"`
		readerOfOne = `"ack_policy": "explicit",\s*"durable_name": "READER"`
	)
	for name, c := range map[string]struct {
		recording, queries, pattern, replacement, node, want string
	}{
		"a replica lacks messages":          {"healthy", streamsOfC, `"last_seq": 10`, `"last_seq": 3`, "b", cIsBehind},
		"a replica that is behind may stop": {"healthy", streamsOfC, `"last_seq": 10`, `"last_seq": 3`, "c", "yes"},
		"the leader lacks messages":         {"healthy", streamsOfA, `"last_seq": 10`, `"last_seq": 0`, "c", "no: a follower of stream CACHE .* its leader a lacks"},
		"a replica is missing":              {"healthy", streamsOfC, `"name": "CACHE"`, `"name": "ZZZ"`, "b", cIsBehind},
		"a peer is offline":                 {"healthy", streamsOfA, peerC, `"offline": true, $0`, "b", cIsBehind},
		"a peer has fallen silent":          {"healthy", streamsOfA, `"active": \d+(,\s*` + peerC + `)`, `"active": 9000000000$1`, "b", cIsBehind},
		"a voter of the metadata is behind": {"healthy", streamsOfB, peerC, `"current": false, "name": "n-c"`, "a", "no: .* offline or behind: c"},
		"a stream has no leader":            {"healthy", streamsOfA, leaderA, `"leader": ""`, "b", "no: stream CACHE in account LOGS is electing a leader"},
		"two servers lead a stream":         {"healthy", streamsOfC, leaderA, `"leader": "n-c"`, "b", "no: stream CACHE in account LOGS is electing a leader"},
		"an unlisted server leads a stream": {"healthy", "config", leaderA, `"leader": "n-x"`, "b", `\?: stream CACHE .* is led by server n-x.*`},
		"the metadata has no leader":        {"healthy", "config", `"leader": "n-b",(\s*"name": "x",\s*"replicas")`, `$1`, "c", "no: .* has no leader"},
		"a stream is moving":                {"healthy", "config", `"num_replicas": 3`, `"num_replicas": 1`, "b", "no: stream CACHE .* is moving .*"},
		"two servers have one name":         {"healthy", "varz", `"n-c"`, `"n-b"`, "a", "no: b and c have the same server_name"},
		"a route is missing":                {"healthy", `\.2:\d+/routez`, `"remote_id": "`, `"remote_id": "x`, "a", "no: b has no route to c"},
		"a server has restarted meanwhile":  {"healthy", streamsOfC, `"server_id": "`, `"server_id": "x`, "a", `\?: c: another process .*`},
		"a server hides its streams":        {"few-replicas", streamsOfA, `"account_details"`, `"other"`, "a", `\?: a has streams, but does not list them`},
		"a server is in lame duck mode":     {"healthy", `\.3:\d+/healthz`, `"ok"`, `"error"`, "a", "no: c is unhealthy.*"},
		"the others are nearly full":        {"healthy", "varz", `"connections": 0`, `"connections": 50000`, "a", "outage: the clients of a .* room for 31072 .*"},
		"the others have room":              {"healthy", "varz", `"connections": 0`, `"connections": 40000`, "a", "yes"},
		"files lie in the default folder":   {"few-replicas", streamsOfC, `"/tmp/[^"]*"`, `"/tmp/nats/jetstream"`, "c", "loss: stream FILE1 .*"},
		"a consumer is ephemeral":           {"few-replicas", streamsOfC, readerOfOne, `"ack_policy": "explicit"`, "c", "outage: stream FILE1 [^;]*"},
		"a consumer has only a name":        {"few-replicas", streamsOfC, readerOfOne, `"inactive_threshold": 86400000000000`, "c", "loss: consumer READER .*"},
	} {
		recording := systemtest.Load(t, "2.15.2/"+c.recording)
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf(c.node)), c.want)
	}
}

// For some seconds after a server has died, its leaders still call it current. tidal cannot learn its name any more, and
// must not take it for a running server that the recipe lacks.
func TestServerThatHasJustDiedIsNotCountedOn(t *testing.T) {
	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/healthy")
		addressOfC := regexp.MustCompile(`\.3:\d+/`)
		justDied := replay(recording).(*cluster)
		justDied.fetch = func(_ context.Context, address string) ([]byte, error) {
			if addressOfC.MatchString(address) {
				return nil, syscall.ECONNREFUSED
			}
			return recording.Ask(address, nil)
		}

		question := system.Question{Nodes: []string{"b"}, Excused: []string{"c"}}
		systemtest.Match(t, version, systemtest.Verdict(t, justDied, question), "no: JetStream's metadata would keep 1 of 3 .*")

		// In a cluster of five, the metadata could spare both servers, and the streams would decide.
		s := justDied.observe(t.Context())
		systemtest.Match(t, version, fmt.Sprint(s.checkGroups(&question)), ".*stream .* would keep 1 of 3 replicas .*")
		systemtest.Match(t, version, fmt.Sprint(s.warnings(&question)), `\[server n-c may be a node that does not answer; .*`)
	}
}

// tidal cannot ask a server that the recipe lacks, so it has only the word of each stream's leader about that replica.
func TestUnlistedReplicaCountsOnlyIfItsLeaderCallsItCurrent(t *testing.T) {
	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/c-unlisted")
		s := replay(recording).(*cluster).observe(t.Context())
		for _, g := range s.groups {
			peers := g.leader().view.Peers
			for i := range peers {
				peers[i].IsCurrent = peers[i].Name != "n-c"
			}
		}

		question := stopOf("b")
		systemtest.Match(t, version, fmt.Sprint(s.checkGroups(&question)), ".*stream .* would keep 1 of 3 replicas .*: server n-c.*")
	}
}

func TestMajorityOfReplicasInMemoryIsALoss(t *testing.T) {
	s := replay(systemtest.Load(t, "2.9.10/healthy")).(*cluster).observe(t.Context())
	question := stopOf("b", "c")

	// Only CACHE is in memory. The recorded metadata could not spare two servers, so the rules are left out.
	losses := s.effects(&question).Losses
	systemtest.Match(t, "the losses", fmt.Sprint(losses), `\[stream CACHE in account LOGS may lose all its messages, now 10, .* memory of b and c\]`)
}

// Without a leader of the metadata, every server is unhealthy.
func TestUnhealthyServerMayStopUnlessOthersNeedIt(t *testing.T) {
	const (
		metaLeader   = `"leader": "n-b"`
		streamLeader = `"leader": "n-a"`
	)
	for name, c := range map[string]struct{ recording, leader, healthOfC, want string }{
		"the others can elect":              {"healthy", metaLeader, "no leader", "yes"},
		"the metadata needs its vote":       {"c-down", metaLeader, "", "no: JetStream's metadata has no leader"},
		"the third server is about to exit": {"healthy", metaLeader, "failed to be ready for connections", "no: JetStream's metadata has no leader"},
		"the others can elect for a stream": {"healthy", streamLeader, "no leader", "yes"},
	} {
		recording := systemtest.Load(t, "2.15.2/"+c.recording)
		recording.Edit(t, "config", c.leader, `"leader": ""`)
		recording.Edit(t, `\.[12]:\d+/healthz`, `"ok"`, `"error"`)
		if c.healthOfC != "" {
			recording.Edit(t, `\.3:\d+/healthz`, `"ok"`, `"error", "error": "`+c.healthOfC+`"`)
		}
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("a")), c.want)
	}
}

func TestConsumerWithOneReplicaCountsUnlessItIsOrdered(t *testing.T) {
	for config, want := range map[string]string{
		`"durable_name": "X", "ack_policy": "none"`: "outage: consumer X of stream ORDERS in account SHOP has 1 replica.*",
		`"ack_policy": "explicit"`:                  "outage: consumer X .*",
		`"ack_policy": "none", "mem_storage": true`: "yes",
		`"durable_name": "X", "mem_storage": true`:  "loss: consumer X .*; outage: consumer X .*",
	} {
		recording := systemtest.Load(t, "2.15.2/healthy")
		recording.Edit(t, streamsOfC, `"consumer_detail": \[`, `$0 {"name": "X", "cluster": {"leader": "n-c"}, "config": {`+config+`}},`)
		verdict := systemtest.Verdict(t, replay(recording), stopOf("c"))
		systemtest.Match(t, config, verdict, want)
	}
}

func TestEphemeralConsumerCountsOnlyOnceAClientHasKeptItAlive(t *testing.T) {
	for created, want := range map[string]string{"11:59:56": "yes", "11:58:57": "yes", "11:58:53": "outage: consumer X .*"} {
		consumer := `{"name": "X", "created": "2026-01-01T` + created + `Z", "cluster": {"leader": "n-c"},
			"config": {"ack_policy": "explicit", "inactive_threshold": 5000000000}}`
		recording := systemtest.Load(t, "2.15.2/healthy")
		recording.Edit(t, streamsOfC, `"account_details"`, `"now": "2026-01-01T12:00:00Z", $0`)
		recording.Edit(t, streamsOfC, `"consumer_detail": \[`, `$0 `+consumer+`,`)
		systemtest.Match(t, created, systemtest.Verdict(t, replay(recording), stopOf("c")), want)
	}
}

// The leader is ahead at every look, as under load. What counts is that the replica reaches its first position.
func TestReplicaThatFollowsABusyLeaderHasCaughtUp(t *testing.T) {
	recording := systemtest.Load(t, "2.15.2/healthy")
	busy := replay(recording).(*cluster)
	var looksAtA, looksAtC atomic.Int64
	busy.fetch = func(_ context.Context, address string) ([]byte, error) {
		page, err := recording.Ask(address, nil)
		position := int64(10)
		switch {
		case regexp.MustCompile(streamsOfA).MatchString(address):
			position = 100 * looksAtA.Add(1)
		case regexp.MustCompile(streamsOfC).MatchString(address):
			position = 100*looksAtC.Add(1) - 50
		}
		return []byte(strings.ReplaceAll(string(page), `"last_seq": 10`, fmt.Sprint(`"last_seq": `, position))), err
	}

	systemtest.Match(t, "may b stop", systemtest.Verdict(t, busy, stopOf("b")), "yes")
}

func TestServerThatServedInThePlanGetsNoExceptionForARepair(t *testing.T) {
	recording := systemtest.Load(t, "2.15.2/healthy")
	recording.Edit(t, "config", `"leader": "n-b"`, `"leader": ""`)
	recording.Edit(t, "healthz", `"ok"`, `"error"`)
	systemtest.Match(t, "a repair", systemtest.Verdict(t, replay(recording), stopOf("a")), "yes")

	routine := system.Question{Nodes: []string{"a"}, ServedInPlan: []string{"a"}}
	systemtest.Match(t, "a routine stop", systemtest.Verdict(t, replay(recording), routine), "no: b is unhealthy.*")
}

func TestMostReplicasInMemoryMustNotStartTogether(t *testing.T) {
	recording := systemtest.Load(t, "2.15.2/c-down")
	recording.Edit(t, `\.1:\d+/routez`, `"routes"`, `"other"`)
	recording.Edit(t, streamsOfA, `"active": \d+`, `"active": 0`)
	recording.Answers[recording.Nodes[1].Values[valueMonitor]+"/varz"] = systemtest.Answer{Error: "connection refused"}

	systemtest.Match(t, "one", systemtest.Verdict(t, replay(recording), stopOf("b")), "yes")
	systemtest.Match(t, "both", systemtest.Verdict(t, replay(recording), stopOf("b", "c")), "no: most replicas of stream CACHE .* start empty together.*")
}

func TestMetadataWithTwoVotersIsAnOutage(t *testing.T) {
	s := replay(systemtest.Load(t, "2.15.2/healthy")).(*cluster).observe(t.Context())
	s.servers, s.groups = s.servers[:2], nil
	view := s.metaLeader().meta()
	view.Size, view.Peers = 2, []peerInfo{*view.peer("n-a")}

	question := stopOf("a")
	effects, err := s.mayStop(&question)
	systemtest.Match(t, "the outages", fmt.Sprint(effects.Outages, err), `\[JetStream's metadata has 2 voters, .*\] <nil>`)
}

func TestOnlyAnAccountThatNoServerKnowsIsOverlooked(t *testing.T) {
	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/account-removed")
		systemtest.Match(t, version, systemtest.Verdict(t, replay(recording), stopOf("a")), "yes: .*`nats server account purge OLD`.*")

		recording.Edit(t, `\.3:\d+/accountz$`, `"APP"`, `"APP", "OLD"`)
		systemtest.Match(t, version, systemtest.Condition(t, replay(recording), "a"), ".*, not ready: JetStream .*OLD.*")
	}

	recording := systemtest.Load(t, "2.15.2/account-removed")
	recording.Edit(t, "details", `"errors": \[`, `$0 {"error": "JetStream stream 'APP > ORDERS' write error"},`)
	systemtest.Match(t, "a further fault", systemtest.Condition(t, replay(recording), "a"), ".*, not ready: .* write error")
}

func TestMembersThatTheRecipeLacks(t *testing.T) {
	unlisted := func(recording *systemtest.Recording) string {
		return fmt.Sprint(replay(recording).UnlistedMembers(t.Context()))
	}

	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/with-every-link")
		systemtest.Match(t, "all are listed", unlisted(recording), `\[\] <nil>`)

		recording.Answers[recording.Nodes[2].Values[valueMonitor]+"/varz"] = systemtest.Answer{Error: "connection refused"}
		systemtest.Match(t, "c is silent", unlisted(recording), `\[\] <nil>`)

		// The recorded servers have connected from one loopback address.
		recording.Rewrite(`"ip": "[^"]*"`, `"ip": "`+recording.Nodes[2].Values["host"]+`"`)
		systemtest.Match(t, "c is silent at its own address", unlisted(recording), `\[\] <nil>`)

		recording.Nodes = recording.Nodes[:2]
		systemtest.Match(t, "c is unlisted", unlisted(recording), `\[{c? 127\.[.\d]+\.3 \d+}\] <nil>`)
	}
}

func TestOnlyRecentServersAreAskedToStepDown(t *testing.T) {
	for version, want := range map[string]bool{"2.9.10": false, "2.10.29": false, "2.11.0-RC.1": true, "3.0.0": true, "": false} {
		if canNameSuccessor(version) != want {
			t.Errorf("%q: want %t", version, want)
		}
	}
}

func FuzzAnswersOfNATS(f *testing.F) { systemtest.FuzzAnswers(f, "2.15.2/few-replicas", replay) }

func TestSkipIsOfferedOnlyIfTheMetadataCanSpareTheServer(t *testing.T) {
	for recording, wantHint := range map[string]string{
		"c-down":         system.RepairHint("c"),
		"e-of-five-down": system.SkipHint("e"),
	} {
		_, err := replay(systemtest.Load(t, "2.15.2/"+recording)).MayStop(t.Context(), stopOf("b"))

		refusal, isRefusal := errors.AsType[*system.RefusalError](err)
		if !isRefusal || refusal.Hint != wantHint {
			t.Errorf("%s: the answer is %#v, want the hint %q", recording, err, wantHint)
		}
	}
}
