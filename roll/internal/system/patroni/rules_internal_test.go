package patroni

import (
	"slices"
	"strconv"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// In each recording, a holds the leader lock. The nodes a, b and c are on 127.0.0.11 to 127.0.0.13.
const (
	statusOfA = `127.0.0.11:\d+/patroni`
	statusOfB = `127.0.0.12:\d+/patroni`
	statusOfC = `127.0.0.13:\d+/patroni`
)

const inPlace = "outage: all writes would fail until a is back.*"

func mayStop(t *testing.T, recording *systemtest.Recording, node string) string {
	t.Helper()
	return systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{node}})
}

// The patterns are for the nodes a, b and c.
func TestRulesOnRecordedClusters(t *testing.T) {
	if *recordAs != "" {
		record(t)
		return
	}

	const (
		strictHangs  = "outage: commits would hang: synchronous_mode_strict needs 1 of the standbys, and 0 would remain"
		bLags        = `no: b lags by \d+ bytes.*`
		bIsCutOff    = "no: b does not stream"
		expired      = "no: the password of the role replicator has expired.*"
		paused       = "no: Patroni is paused.*"
		readOnly     = "no: the primary a is read-only"
		noLogin      = `\?: tidal cannot query PostgreSQL on a: .*export PGPASSWORD.*`
		leaderSilent = `\?: the leader a does not answer.*`
	)
	healthy := []string{"leader", "replica", "replica"}
	allMay := []string{"yes", "yes", "yes"}
	cases := []struct {
		recording  string
		conditions []string
		verdicts   []string
	}{
		{"healthy", healthy, allMay},
		{"c-cascades", healthy, allMay},
		{"c-delayed", healthy, allMay},
		{"c-delayed-and-restarted", healthy, allMay},
		{"synchronous", []string{"leader", "sync standby", "replica"}, allMay},
		{"strict", []string{"leader", "sync standby", "replica"}, allMay},
		{"strict-c-nosync", []string{"leader", "sync standby", "replica"}, []string{strictHangs, strictHangs, "yes"}},
		{"strict-hangs", []string{"leader, not ready: its commits hang.*", "down: .*", "down: .*"}, []string{"no: b is down", "yes", "yes"}},
		{"b-named-synchronous", healthy, []string{"yes", "outage: commits would hang: synchronous_standby_names.*", "yes"}},
		{"b-replay-held-by-query", healthy, []string{bLags, "yes", bLags}},
		{"b-receiver-frozen", healthy, []string{bLags, "yes", bLags}},
		{"b-cannot-log-in", []string{"leader", "replica, not ready: it does not stream.*", "replica"}, []string{bIsCutOff, "yes", bIsCutOff}},
		{"password-expired", healthy, []string{expired, expired, expired}},
		{"paused", healthy, []string{paused, paused, paused}},
		{"read-only", nil, []string{readOnly, readOnly, readOnly}},
		{"wrong-password", healthy, []string{noLogin, noLogin, noLogin}},
		{"c-down", []string{"leader", "replica", "down: .*"}, []string{"no: c is down", "no: c is down", "yes"}},
		{"c-unlisted", []string{"leader", "replica"}, []string{"yes", "yes"}},
		{"a-unreachable", []string{"down: .*", `replica, \?: .*`}, []string{`\?: a does not answer tidal, but Patroni lists it as leader.*`, leaderSilent, leaderSilent}},
		{"switchover-scheduled", healthy, []string{"yes: the switchover deletes the one that is scheduled.*", "yes", "yes"}},
		{"standby-cluster", []string{"standby leader", "replica"}, []string{"yes", "yes"}},
		{"standby-cluster-cut-off", []string{"standby leader, not ready: it does not stream from the source.*", "replica"}, nil},
	}

	for _, version := range recordedVersions {
		for _, c := range cases {
			t.Run(version+"/"+c.recording, func(t *testing.T) {
				recording := systemtest.Load(t, version+"/"+c.recording)
				for i, pattern := range c.conditions {
					id := recording.Nodes[i].ID
					systemtest.Match(t, "the state of "+id, systemtest.Condition(t, replay(recording), id), pattern)
				}
				for i, pattern := range c.verdicts {
					id := recording.Nodes[i].ID
					systemtest.Match(t, "may "+id+" stop", mayStop(t, recording, id), pattern)
				}
			})
		}
	}
}

func TestNoFailedQueryGivesYes(t *testing.T) {
	for _, version := range recordedVersions {
		for _, name := range []string{"healthy", "strict", "c-unlisted", "with-dependants"} {
			systemtest.FailEachQuery(t, version+"/"+name, "a", replayWithSharedFailures)
			systemtest.FailEachQuery(t, version+"/"+name, "b", replay)
		}
	}
}

// replayWithSharedFailures lets a query fail on both replicas if it fails on one. Otherwise the other one would take over.
func replayWithSharedFailures(recording *systemtest.Recording) system.Cluster {
	for _, subject := range subjectsOfLeaderStop() {
		ofB, ofC := "SQL 127.0.0.12"+subject, "SQL 127.0.0.13"+subject
		for _, key := range []string{ofB, ofC} {
			if answer := recording.Answers[key]; answer.Error != "" {
				recording.Answers[ofB], recording.Answers[ofC] = answer, answer
			}
		}
	}
	return replay(recording)
}

func TestRulesFollowTheOptionsOfTheRoll(t *testing.T) {
	a := []string{"a"}
	b := []string{"b"}
	cases := []struct {
		name, recording string
		question        system.Question
		verdict         string
	}{
		{"a leader that nothing drains", "healthy", system.Question{Nodes: a, Undrained: a}, "no: a leads, and would stop without a switchover.*"},
		{"a replica that nothing drains", "healthy", system.Question{Nodes: b, Undrained: b}, "yes"},
		{"both standbys in strict mode", "strict", system.Question{Nodes: []string{"b", "c"}}, "outage: commits would hang.*"},
		{"a node that is off is excused", "c-down", system.Question{Nodes: a, Excused: []string{"c"}}, "yes"},
		{"a routine stop of a replica that has just failed", "strict-hangs", system.Question{Nodes: b, ServedInPlan: b}, "no: c is down"},
		{"a routine stop while commits hang", "strict-hangs", system.Question{Nodes: b, ServedInPlan: b, Excused: []string{"c"}}, "outage: commits would hang.*"},
		{"a leader whose successors are down", "strict-hangs", system.Question{Nodes: a, Excused: []string{"b", "c"}}, "no: no member can take over from a"},
		{"the only successor stops too", "c-delayed", system.Question{Nodes: []string{"a", "b"}}, "no: no member can take over from a"},
	}
	for _, version := range recordedVersions {
		for _, c := range cases {
			recorded := replay(systemtest.Load(t, version+"/"+c.recording))
			systemtest.Match(t, version+": "+c.name, systemtest.Verdict(t, recorded, c.question), c.verdict)
		}
	}
}

// These states last only for moments, or need hardware, so they are edited into a recording.
func TestRulesOnEditedRecordings(t *testing.T) {
	const anyField = `"state": "running"`
	cases := []struct {
		name                        string
		query, pattern, replacement string
		node, verdict               string
	}{
		{"a second primary", statusOfC, `"role": "replica"`, `"role": "primary"`, "b", "no: c is a primary without the leader lock"},
		{"a leader that is not promoted", statusOfA, `"role": "(primary|master)"`, `"role": "replica"`, "b", "no: a is listed as the leader, but is no primary"},
		{"a leader that recovers", statusOfA, anyField, `"state": "starting"`, "b", "no: the state of the leader a is: starting"},
		{"a replica that starts", statusOfC, anyField, `"state": "starting"`, "b", "no: the state of c is: starting"},
		{"another scope", statusOfC, `"scope": "\w+"`, `"scope": "other"`, "b", "no: c belongs to another cluster than a"},
		{"another database", statusOfC, `identifier": "\d+"`, `identifier": "1"`, "b", "no: c has another database than a"},
		{"another database on the leader's first replica", statusOfB, `identifier": "\d+"`, `identifier": "1"`, "c", "no: b has another database than a"},
		{"two opinions on the leader", `127.0.0.13:\d+/cluster`, `"role": "leader"`, `"role": "replica"`, "b", "no: a and c see different leaders"},
		{"failsafe mode", statusOfA, anyField, anyField + `, "failsafe_mode_is_active": true`, "b", "no: Patroni is in failsafe mode.*"},
		{"no watchdog works", `/patroni`, anyField, anyField + `, "watchdog_failed": true`, "a", "no: no member can take over from a"},
		{"nobody may take over", `/cluster`, `"role": "replica"`, `"role": "replica", "tags": {"nofailover": "false"}`, "a", inPlace},
		{"all priorities are 0", `/cluster`, `"role": "replica"`, `"role": "replica", "tags": {"failover_priority": 0}`, "a", inPlace},
		{"replicas that still catch up", statusOfA, `"state": "streaming"`, `"state": "catchup"`, "a", "no: b does not stream"},
		{"a paused replay", statusOfB, `"paused": false`, `"paused": true`, "a", "no: b has paused its replay"},
		{"a base backup", statusOfB, anyField, anyField + `, "replication": [{"state": "backup"}]`, "b", "yes: the stop of b would cut off a base backup"},
		{"a long transaction", `SQL`, `seconds": \d+`, `seconds": 600`, "a", "yes: the switchover would roll back a transaction that has run for 10m0s"},
		{"a page of another service", statusOfC, `(?s).+`, `{}`, "b", "no: c does not answer: .*another service"},
	}
	for _, version := range recordedVersions {
		for _, c := range cases {
			recording := systemtest.Load(t, version+"/healthy")
			recording.Edit(t, c.query, c.pattern, c.replacement)
			systemtest.Match(t, version+": "+c.name, mayStop(t, recording, c.node), c.verdict)
		}
	}
}

func TestNoRunningNodeStopsDuringAnElection(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/healthy")
	recording.Edit(t, `/cluster`, `"role": "leader"`, `"role": "replica"`)
	recording.Edit(t, statusOfA, `"state": "running"`, `"state": "start failed"`)

	systemtest.Match(t, "the state of b", systemtest.Condition(t, replay(recording), "b"), "replica, not ready: no member leads")
	systemtest.Match(t, "may b stop", mayStop(t, recording, "b"), "no: no member leads")
	systemtest.Match(t, "may a stop", mayStop(t, recording, "a"), "yes")

	routine := system.Question{Nodes: []string{"a"}, ServedInPlan: []string{"a"}}
	systemtest.Match(t, "may a stop in a routine roll", systemtest.Verdict(t, replay(recording), routine), "no: no member leads")
}

func TestLeaderWithoutASuccessorNeedsNoSwitchover(t *testing.T) {
	for name, tag := range map[string]string{"healthy": "nofailover", "synchronous": "nosync"} {
		recording := systemtest.Load(t, "4.1.5/"+name)
		recording.Edit(t, `/cluster`, `"role": "(replica|sync_standby)"`, `"role": "replica", "tags": {"`+tag+`": true}`)
		recorded := replay(recording)

		question := system.Question{Nodes: []string{"a"}, Undrained: []string{"a"}}
		systemtest.Match(t, tag, systemtest.Verdict(t, recorded, question), inPlace)
		if err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a"}); err != nil || !recorded.State(t.Context(), "a").HasNoSuccessor {
			t.Errorf("%s: the roll would wait for a switchover: %v", tag, err)
		}
	}
}

func TestDelayedReplicaIsOutsideTheQuorum(t *testing.T) {
	for name, want := range map[string]bool{"c-delayed-and-restarted": true, "with-consumers": false} {
		if got := replay(systemtest.Load(t, "4.1.5/"+name)).State(t.Context(), "c").IsOutsideQuorum; got != want {
			t.Errorf("%s: c is outside the quorum: %t", name, got)
		}
	}
}

func TestReplicaThatGetsNothingFromTheArchiveIsNotReady(t *testing.T) {
	for _, c := range []struct{ leaderPosition, replayAge, condition string }{
		{"999000000", "600", "replica, not ready: it does not stream, and the archive leaves it .*"},
		{"999000000", "5", "replica"},
		{"1", "600", "replica"},
	} {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		recording.Edit(t, statusOfC, `"streaming"`, `"in archive recovery"`)
		recording.Edit(t, statusOfA, `"location": \d+`, `"location": `+c.leaderPosition)
		recording.Edit(t, "SQL", `age_seconds": \d+`, `age_seconds": `+c.replayAge)
		systemtest.Match(t, "the state of c", systemtest.Condition(t, replay(recording), "c"), c.condition)
	}
}

func TestLeaderThatIsNotPromotedDoesNotServe(t *testing.T) {
	recording := systemtest.Load(t, "3.0.2/healthy")
	recording.Edit(t, statusOfA, `"role": "master"`, `"role": "replica"`)
	systemtest.Match(t, "the state of a", systemtest.Condition(t, replay(recording), "a"), "leader, not ready: .*not promoted yet.*")
}

func TestSuccessorHasEverythingAndCanBePromoted(t *testing.T) {
	cases := []struct {
		recording string
		preferred []string
		want      string
	}{
		{"healthy", []string{"b", "c"}, "b"},
		{"healthy", []string{"c", "b"}, "c"},
		{"synchronous", []string{"c", "b"}, "b"},
		{"c-cascades", []string{"c", "b"}, "b"},
		{"c-delayed", []string{"c", "b"}, "b"},
		{"b-named-synchronous", []string{"b", "c"}, "c"},
		{"b-replay-held-by-query", []string{"b", "c"}, "c"},
		{"b-receiver-frozen", []string{"b", "c"}, "c"},
		{"b-cannot-log-in", []string{"b", "c"}, "c"},
	}
	for _, version := range recordedVersions {
		for _, c := range cases {
			if got := successorIn(t, systemtest.Load(t, version+"/"+c.recording), c.preferred); got != c.want {
				t.Errorf("%s/%s: the successor is %q, want %s", version, c.recording, got, c.want)
			}
		}
	}
}

func TestFailoverPriorityComesBeforeThePreferenceOfTheRoll(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/healthy")
	recording.Edit(t, `/cluster`, `"name": "c"`, `"name": "c", "tags": {"failover_priority": "5"}`)
	if got := successorIn(t, recording, []string{"b", "c"}); got != "c" {
		t.Errorf("the successor is %q, want c", got)
	}
}

func successorIn(t *testing.T, recording *systemtest.Recording, preferred []string) string {
	t.Helper()
	observed := replay(recording).(*cluster).observe(t.Context(), nil)
	if successor := observed.successor(&system.Question{Nodes: []string{"a"}}, preferred); successor != nil {
		return successor.id
	}
	return ""
}

// Patroni 3.0.2 does not tell a node's name, and members often advertise an IP address.
func TestNodeIsFoundByTheAddressOfItsHost(t *testing.T) {
	recording := systemtest.Load(t, "3.0.2/healthy")
	second := &recording.Nodes[1]
	byAddress := second.Values["url"]
	byName := "http://second.example.com:" + parseURL(byAddress).Port()
	for _, page := range []string{"/patroni", "/cluster"} {
		recording.Answers["GET "+byName+page] = recording.Answers["GET "+byAddress+page]
	}
	second.ID = "second"
	second.Values["member"] = "second"
	second.Values["url"] = byName

	systemtest.Match(t, "may it stop", mayStop(t, recording, "second"), "yes")
}

func TestTwoNodesBehindOneAddressMayNotStop(t *testing.T) {
	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/healthy")
		recording.Nodes[2].Values["url"] = recording.Nodes[1].Values["url"]
		systemtest.Match(t, version, mayStop(t, recording, "c"), "no: b and c are the same member")
	}
}

func TestSilentNodeOfUnknownNameMayBeAMemberThatRuns(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/healthy")
	recording.Nodes[2] = system.Node{ID: "third", Values: map[string]string{"url": "http://third:1", "member": "third"}}
	systemtest.Match(t, "may it stop", mayStop(t, recording, "third"), `\?: third does not answer tidal, and may be member c.*`)
}

// Patroni has forgotten c, but its PostgreSQL may outlive it.
func TestNodeWithoutPatroniMayStopUnlessItsPostgreSQLTakesWrites(t *testing.T) {
	for facts, verdict := range map[string]string{
		`{"read_only": true}`:  "yes",
		`{"read_only": false}`: "no: c does not answer, but its PostgreSQL takes writes",
	} {
		recording := systemtest.Load(t, "4.1.5/c-down")
		recording.Answers["SQL 127.0.0.13"] = systemtest.Answer{Value: []byte(facts)}
		systemtest.Match(t, facts, mayStop(t, recording, "c"), verdict)
	}
}

func TestOnlyAnUnfinishedRecordExcusesAGapInTheReplay(t *testing.T) {
	const page = 8192
	cases := []struct {
		position, received, replayed uint64
		want                         bool
	}{
		{100 * page, 100 * page, 100 * page, true},
		{100 * page, 100 * page, 100*page - 40, true},
		{100 * page, 100*page - 40, 100*page - 40, false},
		{100 * page, 100 * page, 90 * page, false},
		{100*page + 8, 100*page + 8, 100*page - 40, false},
	}
	for _, c := range cases {
		replica := &node{entry: &memberEntry{}}
		replica.status.Value.Log.Received = c.received
		replica.status.Value.Log.Replayed = c.replayed
		if got := replica.hasCaughtUp(c.position); got != c.want {
			t.Errorf("%+v: %t", c, got)
		}
	}
}

func TestStandbysPerCommitFollowsPostgreSQLsSyntax(t *testing.T) {
	for names, want := range map[string]int{"": 0, "*": 1, "a, b": 1, `"2b"`: 1, "2 (a, b)": 2, "FIRST 3(a,b,c)": 3, " any 2 (*)": 2} {
		facts := databaseFacts{SynchronousStandbyNames: names}
		if got := facts.standbysPerCommit(); got != want {
			t.Errorf("%q needs %d standbys, want %d", names, got, want)
		}
	}
}

func TestVersionIsWrittenAsPostgreSQLDoes(t *testing.T) {
	for text, want := range map[string]string{"150018": "15.18", "180000": "18.0", "15.18": "15.18", "90624": "90624", "": ""} {
		if got := normalVersion(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

func TestWritesAreLostIfTheirTimelineWasLeftBeforeThem(t *testing.T) {
	row := func(timeline, end int) []setting {
		return []setting{{strconv.Itoa(timeline)}, {strconv.Itoa(end)}, {`"no target"`}}
	}
	history := primaryHistory{Timeline: 3, NotCommitted: []uint64{77}, timelineEnds: timelineEnds([][]setting{row(1, 800), row(2, 2000)})}
	kept := []write{{Timeline: 1, Position: 700}, {Timeline: 2, Position: 900}, {Timeline: 3, Position: 2500}}
	lost := []write{{Timeline: 1, Position: 800}, {Timeline: 1, Position: 900}, {Timeline: 4}, {Timeline: 3, Transaction: 77}}

	if found, err := history.lostAmong(slices.Concat(kept, lost)); !slices.Equal(found, lost) || err != nil {
		t.Errorf("%v count as lost, want %v: %v", found, lost, err)
	}
	delete(history.timelineEnds, 2)
	if _, err := history.lostAmong(kept); err == nil {
		t.Error("a write counts as kept although the end of its timeline is unknown")
	}
}

func FuzzAnswersOfPatroni(f *testing.F) {
	systemtest.FuzzAnswers(f, "4.1.5/b-named-synchronous", replay)
}
