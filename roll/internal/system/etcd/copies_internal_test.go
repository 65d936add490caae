package etcd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

func urlOf(recording *systemtest.Recording, node int) string {
	return recording.Nodes[node].Values["url"]
}

func makeLarge(t *testing.T, recording *systemtest.Recording) {
	t.Helper()
	recording.Edit(t, "^status", `"dbSizeInUse": "\d+"`, `"dbSizeInUse": "2000000000"`)
	for node := range recording.Nodes {
		setKeyCount(recording, node, 6)
	}
}

func setKeyCount(recording *systemtest.Recording, node, count int) {
	recording.Answers["keys "+urlOf(recording, node)] = systemtest.Answer{Value: fmt.Appendf(nil, `{"count": "%d"}`, count)}
}

func removeKeys(t *testing.T, recording *systemtest.Recording) {
	t.Helper()
	setKeyCount(recording, 0, 1)
}

// makeBusy lets member a apply fewer entries than the others, so that its lower revision proves nothing.
func makeBusy(t *testing.T, recording *systemtest.Recording) {
	t.Helper()
	recording.Edit(t, "^status "+urlOf(recording, 0), `Index": "\d+"`, `Index": "2"`)
}

// uncheckedIn returns the questions that a yes leaves open.
func uncheckedIn(t *testing.T, recorded system.Cluster, q system.Question) string {
	t.Helper()
	effects, err := recorded.MayStop(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}

	var questions []string
	for _, unchecked := range effects.Unchecked {
		questions = append(questions, unchecked.Question)
	}
	return strings.Join(questions, "; ")
}

// In the recording a-diverged, member a was restored from an older snapshot than b and c.
func TestMembersWithOtherDataForbidEveryStop(t *testing.T) {
	const (
		keysDiffer      = "no: a has other data than b and c: their keys differ at the same revision"
		revisionsDiffer = "no: a has other data than b and c: their revisions differ at the same index"
	)
	cases := []struct {
		name, recording string
		edits           []func(*testing.T, *systemtest.Recording)
		verdict         string
	}{
		{"small and idle", "a-diverged", nil, keysDiffer},
		{"small and busy", "a-diverged", []func(*testing.T, *systemtest.Recording){makeBusy}, keysDiffer},
		{"large and idle", "a-diverged", []func(*testing.T, *systemtest.Recording){makeLarge}, revisionsDiffer},
		{"large and busy", "a-diverged", []func(*testing.T, *systemtest.Recording){makeLarge, makeBusy}, keysDiffer},
		{"large, with equal revisions", "same-data", []func(*testing.T, *systemtest.Recording){makeLarge, removeKeys}, keysDiffer},
		{"equal, small and busy", "same-data", []func(*testing.T, *systemtest.Recording){makeBusy}, "yes"},
		{"equal, large and busy", "same-data", []func(*testing.T, *systemtest.Recording){makeLarge, makeBusy}, "yes"},
	}

	for _, version := range recordedVersions {
		for _, c := range cases {
			synctest.Test(t, func(t *testing.T) {
				recording := systemtest.Load(t, version+"/"+c.recording)
				for _, edit := range c.edits {
					edit(t, recording)
				}

				for _, node := range recording.Nodes {
					question := system.Question{Nodes: []string{node.ID}, Excused: []string{"a"}}
					systemtest.Match(t, version+", "+c.name, systemtest.Verdict(t, replay(recording), question), c.verdict)
				}
			})
		}
	}
}

func TestHintNamesTheOddMemberOnlyIfAMajorityAgrees(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recording := systemtest.Load(t, "3.7.3/same-data")
		hintAfterChanging := func(node int) string {
			recording.Edit(t, "^hash "+urlOf(recording, node), `"hash": \d+`, fmt.Sprintf(`"hash": %d`, node))
			_, err := replay(recording).MayStop(t.Context(), system.Question{Nodes: []string{"b"}})

			refusal, isRefused := errors.AsType[*system.RefusalError](err)
			if !isRefused {
				t.Fatalf("the answer is %v", err)
			}
			return refusal.Hint
		}

		systemtest.Match(t, "one differs", hintAfterChanging(2), "c is the odd one.*Then take c out with `etcdctl member remove`.*")
		systemtest.Match(t, "all differ", hintAfterChanging(1), "no majority shows.*")
	})
}

func TestLearnerWithOtherDataIsFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recording := systemtest.Load(t, "3.7.3/learner")
		recording.Edit(t, "^status", `Index": "\d+"`, `Index": "50"`)
		recording.Edit(t, "^status "+urlOf(recording, 3), `"revision": "\d+"`, `"revision": "40"`)

		verdict := systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}})
		systemtest.Match(t, "may b stop", verdict, "no: d has other data than a and b and c: their revisions differ.*")
	})
}

func TestHashesAreComparedOnlyIfTheyCoverTheSame(t *testing.T) {
	const keys = "whether the members have the same keys"
	question := system.Question{Nodes: []string{"b"}}
	withOtherHash := func() *systemtest.Recording {
		recording := systemtest.Load(t, "3.7.3/same-data")
		recording.Edit(t, "^hash "+urlOf(recording, 0), `"hash": \d+`, `"hash": 1`)
		return recording
	}

	compacted := withOtherHash()
	compacted.Edit(t, "^hash "+urlOf(compacted, 0), `"compactRevision": "-?\d+"`, `"compactRevision": "3"`)
	systemtest.Match(t, "after a compaction", uncheckedIn(t, replay(compacted), question), keys)

	upgraded := withOtherHash()
	upgraded.Edit(t, "^status "+urlOf(upgraded, 0), `"version": "3.7.3"`, `"version": "3.6.5"`)
	systemtest.Match(t, "with mixed versions", uncheckedIn(t, replay(upgraded), question), "")

	large := withOtherHash()
	makeLarge(t, large)
	systemtest.Match(t, "with a large database", uncheckedIn(t, replay(large), question), "")
	if asked := strings.Join(large.Asked(), " "); strings.Contains(asked, "hash") {
		t.Errorf("a large database was hashed: %s", asked)
	}

	refused := systemtest.Load(t, "3.7.3/same-data")
	refused.Answers["hash "+urlOf(refused, 2)] = systemtest.Answer{Error: "permission denied"}
	systemtest.Match(t, "without the right", uncheckedIn(t, replay(refused), question), keys)
}

// hashesOfThePast refuses a revision that a member has not reached, as etcd does.
type hashesOfThePast struct{ queries }

func (q hashesOfThePast) hash(ctx context.Context, url string, revision int64) (*pb.HashKVResponse, error) {
	if status, _ := q.status(ctx, url); revision > status.GetHeader().GetRevision() {
		return nil, rpctypes.ErrFutureRev
	}
	return q.queries.hash(ctx, url, revision)
}

func TestMembersAreComparedAtARevisionThatAllHaveReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recording := systemtest.Load(t, "3.7.3/a-diverged")
		makeBusy(t, recording)
		recorded := replay(recording).(*cluster)
		recorded.queries = hashesOfThePast{recorded.queries}

		systemtest.Match(t, "may b stop", systemtest.Verdict(t, recorded, system.Question{Nodes: []string{"b"}}), "no: a has other data.*")
	})
}

// flickeringHashes gives member a another hash in its first answers.
type flickeringHashes struct {
	queries

	oddURL       string
	oddAnswers   atomic.Int64
	failsOnceOdd bool
}

func (q *flickeringHashes) hash(ctx context.Context, url string, revision int64) (*pb.HashKVResponse, error) {
	answer, err := q.queries.hash(ctx, url, revision)
	if url != q.oddURL {
		return answer, err
	}

	if q.oddAnswers.Add(-1) >= 0 {
		answer.Hash++
	} else if q.failsOnceOdd {
		return nil, system.ErrTimeout
	}
	return answer, err
}

func TestOnlyADifferenceThatLastsCounts(t *testing.T) {
	cases := []struct {
		oddAnswers int64
		thenFails  bool
		verdict    string
	}{
		{3, false, "yes"},
		{4, false, "no: a has other data.*"},
		{1, true, "no: a has other data.*"},
	}
	for _, c := range cases {
		synctest.Test(t, func(t *testing.T) {
			recording := systemtest.Load(t, "3.7.3/same-data")
			recorded := replay(recording).(*cluster)
			flickering := &flickeringHashes{queries: recorded.queries, oddURL: urlOf(recording, 0), failsOnceOdd: c.thenFails}
			flickering.oddAnswers.Store(c.oddAnswers)
			recorded.queries = flickering

			systemtest.Match(t, fmt.Sprint(c), systemtest.Verdict(t, recorded, system.Question{Nodes: []string{"b"}}), c.verdict)
		})
	}
}

func TestComparisonIsSharedOnlyForAMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recording := systemtest.Load(t, "3.7.3/same-data")
		recorded := replay(recording)
		question := system.Question{Nodes: []string{"b"}}
		systemtest.Match(t, "at first", systemtest.Verdict(t, recorded, question), "yes")

		recording.Edit(t, "^hash "+urlOf(recording, 0), `"hash": \d+`, `"hash": 1`)
		systemtest.Match(t, "at once", systemtest.Verdict(t, recorded, question), "yes")

		sleep.For(t.Context(), 2*time.Second)
		systemtest.Match(t, "later", systemtest.Verdict(t, recorded, question), "no: a has other data.*")
	})
}
