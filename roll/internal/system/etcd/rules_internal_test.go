package etcd

import (
	"errors"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
	"tidal/roll/recipe/probed"
)

// In each recording, a leads if any member does. The patterns are for the nodes a, b, c and so on.
func TestRulesOnRecordedClusters(t *testing.T) {
	if *recordAs != "" {
		record(t)
		return
	}

	const (
		cIsSilent     = "no: c does not answer: .*"
		cIsForeign    = "no: c belongs to another cluster than a"
		cHasFounded   = "no: c and a list different members"
		noSpace       = "yes: etcd has the alarm NOSPACE.*"
		noPassword    = `\?: .*export ETCDCTL_USER.*`
		twoAreDown    = "no: member [de] does not answer: .*"
		notStarted    = "no: member [0-9a-f]+ does not answer: it has never started"
		oneMember     = "no: the same member answers for b and c"
		unknownMember = `\?: . does not answer, and the nodes that do answer know no such member`
		twoVoters     = "no: 1 of 2 voters would remain, and the quorum is 2"
	)
	healthy := []string{"leader", "follower", "follower"}
	cases := []struct {
		recording  string
		conditions []string
		verdicts   []string
	}{
		{"healthy", healthy, []string{"yes", "yes", "yes"}},
		{"with-password", healthy, []string{"yes", "yes", "yes"}},
		{"learner", []string{"leader", "follower", "follower", "learner"}, []string{"yes", "yes", "yes", "yes"}},
		{"no-space", healthy, []string{noSpace, noSpace, noSpace}},
		{"two-unlisted", healthy, []string{"yes", "yes", "yes"}},
		{"two-unlisted-down", healthy, []string{twoAreDown, twoAreDown, twoAreDown}},
		{"voter-not-started", healthy, []string{notStarted, notStarted, notStarted}},
		{"one-member-twice", healthy, []string{oneMember, oneMember, oneMember}},
		{"two-voters", []string{"leader", "follower"}, []string{twoVoters, twoVoters}},
		{"without-password", []string{".*ETCDCTL_USER.*"}, []string{noPassword, noPassword, noPassword}},
		{"c-down", []string{"leader", "follower", "down: .*connection refused"}, []string{cIsSilent, cIsSilent, "yes"}},
		{"c-frozen", []string{"leader", "follower", "down: it did not answer in time"}, []string{cIsSilent, cIsSilent}},
		{"c-wiped-and-others-silent", nil, []string{unknownMember, unknownMember, "no: 0 of 1 voters would remain.*"}},
		{"c-unreachable", []string{"leader", "follower", "down: .*"}, []string{cIsSilent, cIsSilent, `\?: c does not answer tidal, but a is in contact.*`}},
		{"c-wiped", []string{"leader", "follower", "leader, not ready: .*cluster of its own"}, []string{cIsForeign, cIsForeign, cIsForeign}},
		{"c-forced-new", []string{"leader", "follower", "leader, not ready: .*cluster of its own"}, []string{cHasFounded, cHasFounded, cHasFounded}},
		{"no-quorum", []string{"follower, not ready: it has no leader", "down: .*"}, []string{"yes", "yes", "yes"}},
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
					question := system.Question{Nodes: []string{recording.Nodes[i].ID}}
					systemtest.Match(t, "may "+question.Nodes[0]+" stop", systemtest.Verdict(t, replay(recording), question), pattern)
				}
			})
		}
	}
}

func TestNoFailedQueryGivesYes(t *testing.T) {
	for _, version := range recordedVersions {
		for _, name := range []string{"healthy", "two-unlisted"} {
			systemtest.FailEachQuery(t, version+"/"+name, "a", replay, "hash", "variables", "metrics")
			systemtest.FailEachQuery(t, version+"/"+name, "b", replay, "hash", "variables")
		}
		systemtest.FailEachQuery(t, version+"/c-down", "c", replay, "hash", "variables")
	}
}

func TestRulesFollowTheOptionsOfTheRoll(t *testing.T) {
	cases := []struct {
		name, recording string
		question        system.Question
		verdict         string
	}{
		{"a leader that nothing drains", "healthy", system.Question{Nodes: []string{"a"}, Undrained: []string{"a"}}, "no: a leads, and would stop without.*"},
		{"a follower that nothing drains", "healthy", system.Question{Nodes: []string{"b"}, Undrained: []string{"b"}}, "yes"},
		{"two of three", "healthy", system.Question{Nodes: []string{"b", "c"}}, "no: 1 of 3 voters would remain.*"},
		{"two of five", "two-unlisted", system.Question{Nodes: []string{"b", "c"}}, "yes.*"},
		{"a voter with the learner", "learner", system.Question{Nodes: []string{"b", "d"}}, "yes"},
		{"two voters beside the learner", "learner", system.Question{Nodes: []string{"b", "c"}}, "no: 1 of 3 voters would remain.*"},
		{"one of three is excused", "c-down", system.Question{Nodes: []string{"b"}, Excused: []string{"c"}}, "no: 1 of 3 voters would remain.*"},
		{"a routine stop without a leader", "no-quorum", system.Question{Nodes: []string{"a"}, ServedInPlan: []string{"a"}}, "no: b does not answer.*"},
		{
			"a routine stop without a leader, beside excused nodes", "no-quorum",
			system.Question{Nodes: []string{"a"}, ServedInPlan: []string{"a"}, Excused: []string{"b", "c"}},
			"no: 0 of 3 voters would remain.*",
		},
		{"one of five is down", "e-of-five-down", system.Question{Nodes: []string{"b"}}, "no: e does not answer.*"},
		{"one of five is excused", "e-of-five-down", system.Question{Nodes: []string{"b"}, Excused: []string{"e"}}, "yes"},
	}
	for _, version := range recordedVersions {
		for _, c := range cases {
			recorded := replay(systemtest.Load(t, version+"/"+c.recording))
			systemtest.Match(t, version+": "+c.name, systemtest.Verdict(t, recorded, c.question), c.verdict)
		}
	}
}

func TestCorruptionForbidsEveryStop(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/no-space")
	recording.Edit(t, "^status", "NOSPACE", "CORRUPT")

	systemtest.Match(t, "the state of b", systemtest.Condition(t, replay(recording), "b"), "follower, not ready: .*CORRUPT")
	verdict := systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}})
	systemtest.Match(t, "may b stop", verdict, "no: etcd has the alarm CORRUPT")
}

func TestMemberThatDoesNotApplyMayStopAndBlocksTheOthers(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/healthy")
	stuck := recording.Nodes[2].Values["url"]
	recording.Answers["read "+stuck] = systemtest.Answer{Error: system.ErrTimeout.Error()}
	recording.Edit(t, "^status "+stuck, `"raftIndex": "\d+"`, `"raftIndex": "9000"`)

	systemtest.Match(t, "may b stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}}), "no: c is unhealthy: it has not applied.*")
	systemtest.Match(t, "may c stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"c"}}), "yes")
}

// Such a member does not even learn what is committed, so its own status shows no backlog.
func TestMemberWithAFrozenDiskMayStop(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/healthy")
	stuck := recording.Nodes[2].Values["url"]
	recording.Answers["read "+stuck] = systemtest.Answer{Error: system.ErrTimeout.Error()}
	recording.Edit(t, "^status "+stuck, `Index": "\d+"`, `Index": "1"`)

	systemtest.Match(t, "may b stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}}), "no: c is unhealthy.*")
	systemtest.Match(t, "may c stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"c"}}), "yes")
}

func TestOnlyVoterRestartsInPlace(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/c-wiped")
	recording.Nodes = recording.Nodes[2:]
	single := replay(recording)

	verdict := systemtest.Verdict(t, single, system.Question{Nodes: []string{"c"}, Undrained: []string{"c"}})
	systemtest.Match(t, "may c stop", verdict, "outage: all writes would fail until c is back.*")
	if err := single.HandOver(t.Context(), system.HandoverRequest{Leader: "c"}); err != nil || !single.State(t.Context(), "c").HasNoSuccessor {
		t.Errorf("the roll would wait for a handover: %v", err)
	}
}

func TestLearnerIsOutsideTheQuorumEvenIfItIsDown(t *testing.T) {
	for _, isDown := range []bool{false, true} {
		recording := systemtest.Load(t, "3.7.3/learner")
		for _, node := range recording.Nodes[2:] {
			if isDown {
				delete(recording.Answers, "status "+node.Values["url"])
			}
			if isOutside := replay(recording).State(t.Context(), node.ID).IsOutsideQuorum; isOutside != (node.ID == "d") {
				t.Errorf("%s (down: %t) is outside the quorum: %t", node.ID, isDown, isOutside)
			}
		}
	}
}

func TestStateHasTheSizeOfTheWholeDatabaseFileAndItsQuota(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/with-users")
	recording.Edit(t, "^status", `"dbSize": "\d+"`, `"dbSize": "2000000000"`)

	want := probed.Database{Bytes: 2_000_000_000, QuotaBytes: 2 << 30}
	if got := replay(recording).State(t.Context(), "a").Database; got == nil || *got != want {
		t.Errorf("the database is %+v, want %+v", got, want)
	}
}

func TestSuccessorIsThePreferredHealthyVoter(t *testing.T) {
	cases := []struct {
		recording string
		preferred []string
		want      string
	}{
		{"healthy", []string{"c", "b"}, "c"},
		{"learner", []string{"d", "c", "b"}, "c"},
		{"c-down", []string{"c", "b"}, "b"},
		{"two-unlisted", []string{"b"}, "b"},
	}
	for _, c := range cases {
		recorded := replay(systemtest.Load(t, "3.7.3/"+c.recording)).(*cluster)
		s := recorded.observe(t.Context(), nil)
		recorded.observeConnections(t.Context(), s)

		got, _, _ := recorded.findSuccessor(t.Context(), s, successorRequest{stopping: []string{"a"}, preferred: c.preferred})
		if got == nil || got.node != c.want {
			t.Errorf("%s: the successor is %+v, want %s", c.recording, got, c.want)
		}
	}
}

func TestMetricsHaveTheirOwnAddressOnlyIfTheRecipeSaysSo(t *testing.T) {
	for want, values := range map[string]map[string]string{
		"https://db:2379/metrics": {"url": "https://db:2379"},
		"https://db:2382/metrics": {"url": "https://db:2379/", "http_port": "2382"},
		"http://db:2381/metrics":  {"url": "https://db:2379", "http_port": "2381", "http_scheme": "http"},
	} {
		if got := metricsURL(values); got != want {
			t.Errorf("%v gives %s, want %s", values, got, want)
		}
	}
}

func FuzzAnswersOfEtcd(f *testing.F) { systemtest.FuzzAnswers(f, "3.7.3/c-down", replay) }

func TestSkipIsAdvisedOnlyIfTheQuorumAllowsIt(t *testing.T) {
	for name, helps := range map[string]bool{"c-down": false, "e-of-five-down": true} {
		_, err := replay(systemtest.Load(t, "3.7.3/"+name)).MayStop(t.Context(), system.Question{Nodes: []string{"b"}})
		if refusal, _ := errors.AsType[*system.RefusalError](err); strings.Contains(refusal.Hint, "--skip") != helps {
			t.Errorf("%s: the hint is %q", name, refusal.Hint)
		}
	}
}
