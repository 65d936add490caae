//go:build unix

package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup/bucket"
	"tidal/node/client"
)

func only(table string) func(string) bool { return func(name string) bool { return name == table } }

func TestMomentsFollowTablesThatAreCreatedSwitchedDroppedAndCreatedAgain(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	s.create("plain", "")
	s.put("plain", "k", "base")
	early := s.now()
	r := s.begin()
	first := s.put("h", "k", "1")
	s.put("plain", "k", "later")
	moments := map[time.Time]string{s.now(): "h: k=1 plain: k=base"}
	s.put("h", "k", "2")
	s.step(r)
	s.create("new", "1h")
	s.step(r)
	s.put("new", "k", "n")
	moments[s.now()] = "h: k=2 new: k=n plain: k=later"
	s.step(r)
	_, err := s.cl.SetHistory(t.Context(), "plain", "1h")
	s.check(errors.Join(err, s.cl.DropTable(t.Context(), "h")))
	s.step(r)
	moments[s.now()] = "new: k=n plain: k=later"
	s.step(r)
	s.create("h", "2h")
	last := s.put("h", "again", "3")
	s.step(r)
	s.check(r.close(t.Context()))
	for at, want := range moments {
		for _, source := range s.expect(Target{Time: at}, want).Tables {
			if source.History != "" && source.Revision < int64(last.Index) {
				t.Errorf("table %s would open above revision %d, and the archive has seen %d", source.Name, source.Revision, last.Index)
			}
		}
	}
	s.expect(Target{}, "h: again=3 new: k=n plain: k=later")
	s.expect(Target{Version: first, Has: only("h")}, "h: k=1")
	s.expect(Target{Version: api.Version{Index: last.Index}, Has: only("h")}, "h: again=3")
	for _, target := range []Target{{Time: early}, {Time: s.now()}, {Version: api.Version{Table: first.Table, Index: 99}, Has: only("h")}} {
		if _, err = s.prepare(target); !errors.Is(err, ErrNoMoment) {
			t.Errorf("%+v: %v", target, err)
		}
	}
}

func TestMomentInAGapOfOneTableIsReportedAndSparesTheOthers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("a", "1h")
	s.create("b", "1h")
	r := s.begin()
	s.put("a", "k", "1")
	before := s.now()
	s.step(r)
	s.put("a", "k", "2")
	s.put("b", "k", "2")
	within := s.now()
	s.check(s.cl.Reach(t.Context(), []api.Reached{{Table: "a", Revision: 1000}})) // it discards the past at once
	s.put("a", "k", "3")
	s.step(r)
	s.expect(Target{Time: before}, "a: k=1 b:")
	s.expect(Target{Time: within}, "a: k=1 b: k=2 !a")
	s.expect(Target{}, "a: k=3 b: k=2")
	a, err := Open(t.Context(), s.archiver.o.Store, OpenOptions{Now: time.Now()})
	s.check(err)
	status, err := a.Verify(t.Context(), s.readOptions())
	s.check(err)
	if losses := status.Runs[0].Losses; s.archiver.Health().Gaps != 1 || len(losses) != 1 || !losses[0].From.Before(within) || !losses[0].To.After(within) {
		t.Errorf("%+v, %+v", s.archiver.Health(), losses)
	}
}

func TestMomentAtWhichATableMayHaveBeenDroppedOrCreatedIsReported(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("again", "1h")
	s.put("again", "k", "old")
	r := s.begin()
	s.check(r.round(t.Context(), false))
	idle := s.now()
	s.check(r.round(t.Context(), false)) // it stores no segment
	s.check(s.cl.DropTable(t.Context(), "again"))
	s.create("again", "1h")
	s.create("fresh", "1h")
	s.put("again", "k", "new")
	unseen := s.now()
	s.step(r)
	s.expect(Target{Time: idle}, "again: k=old")
	s.expect(Target{Time: unseen}, "again: k=old !fresh !again")
}

func TestConfinedArchiverStoresNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	r := s.begin()
	_, err := s.cl.Grant(t.Context(), "local", api.AccessGrant{Tables: []string{"h"}, Role: "reader"})
	s.check(err)
	before := s.archiver.Health().Stored
	if err = r.round(t.Context(), true); !errors.Is(err, ErrConfined) || !s.archiver.Health().Stored.Equal(before) {
		t.Errorf("%v, %+v", err, s.archiver.Health())
	}
}

func TestEarlierMomentHasItsGrantsAndLeasesAndTheNewestRevocations(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t), t.Context()
	s.create("h", "1h")
	r := s.begin()
	lease, err := s.cl.GrantLease(ctx, "h", 77*time.Second)
	s.check(err)
	_, err = s.cl.Put(ctx, "h", "k", []byte("v"), client.WriteOptions{Lease: lease.ID})
	s.check(err)
	at := s.now()
	_, err = s.cl.RevokeGrants(ctx, "app", api.AccessRevocation{All: true})
	s.check(errors.Join(err, s.cl.RevokeLease(ctx, "h", lease.ID), s.cl.Revoke(ctx, api.Revocation{Serial: strings.Repeat("1f", 16)})))
	s.step(r)
	s.create("later", "1h")
	s.step(r)
	s.check(r.close(ctx))
	then, now := s.expect(Target{Time: at}, "h: k=v"), s.expect(Target{}, "h: later:")
	if !slices.Equal(then.Tables[0].Leases, []api.LeaseTerm{{ID: lease.ID, TTL: 77}}) || len(now.Tables[0].Leases) > 0 {
		t.Errorf("the leases are %v, and then %v", then.Tables[0].Leases, now.Tables[0].Leases)
	}
	if len(then.Access) != 0 || len(now.Access) != 1 || then.Certificates == nil || len(then.Certificates.Revoked) != 1 {
		t.Errorf("the settings are %+v, and then %+v", then.Settings, now.Settings)
	}
	if len(then.Marks.Reached) != 1 || then.Marks.Reached[0].Table != "later" {
		t.Errorf("the names that keep their revisions: %v", then.Marks.Reached)
	}
}

func TestEachObjectThatIsDeletedTruncatedOrSwappedIsDetected(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	r := s.begin()
	for i := range 3 {
		s.now()
		s.put("h", "planted-key", fmt.Sprint("planted-value-", i))
		s.create(fmt.Sprint("t", min(i, 1)), "1h")
		s.step(r)
	}
	s.check(r.close(t.Context()))
	files, err := filepath.Glob(filepath.Join(s.dir, "*", "*", "*"))
	s.check(err)
	files = slices.DeleteFunc(files, func(file string) bool { return isNoteName(filepath.Base(file)) }) // no restore needs one
	content := map[string][]byte{}
	for _, file := range files {
		content[file], err = os.ReadFile(file)
		s.check(err)
		if strings.Contains(string(content[file]), "planted") || (!strings.HasPrefix(string(content[file]), AgeMagic) && filepath.Base(file) != manifestName) {
			t.Errorf("%s is not encrypted", file)
		}
	}
	for i, file := range files {
		damages := map[string][]byte{"deleted": nil, "emptied": {}, "truncated": content[file][:len(content[file])-1], "swapped": content[files[(i+1)%len(files)]]}
		for how, damaged := range damages {
			s.check(os.Remove(file))
			if damaged != nil {
				s.check(os.WriteFile(file, damaged, 0o600))
			}
			s.expectDetected(how+" "+filepath.Base(file), how == "deleted" && strings.Contains(file, "-last"))
			s.check(os.WriteFile(file, content[file], 0o600))
		}
	}
	if whole := s.expect(Target{}, "h: planted-key=planted-value-2 t0: t1:"); !whole.Closed || len(files) < 10 {
		t.Errorf("the run has %d objects, and is closed: %t", len(files), whole.Closed)
	}
}

// expectDetected checks a damaged archive. Without its empty last segment, a run only looks like that of a killed process.
func (s *site) expectDetected(what string, onlyOpen bool) {
	s.Helper()
	snapshot, err := s.prepare(Target{})
	unreachable, detected := errors.AsType[*UnreachableError](err)
	if onlyOpen && err == nil && !snapshot.Closed {
		return
	}
	if !detected {
		s.Errorf("%s: %v", what, err)
		return
	}
	a, err := Open(s.Context(), s.archiver.o.Store, OpenOptions{Now: time.Now()})
	s.check(err)
	if status, failed := a.Verify(s.Context(), s.readOptions()); failed != nil || status.Runs[0].Damage == "" {
		s.Errorf("%s: verify reports %+v and %v", what, status, failed)
	}
	if unreachable.Last.IsZero() {
		return
	}
	if _, err = s.prepare(Target{Time: unreachable.Last}); err != nil {
		s.Errorf("%s: the moment that the error names: %v", what, err)
	}
}

func TestAnotherRunMakesUpForADamagedOne(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	runs := []*run{s.begin(), s.begin()}
	s.put("h", "k", "v")
	at := s.now()
	for _, r := range runs {
		s.step(r)
	}
	used := s.expect(Target{Time: at}, "h: k=v").Run
	s.check(os.Remove(filepath.Join(s.dir, s.archiver.cluster.String(), used, "base-000001.age")))
	if other := s.expect(Target{Time: at}, "h: k=v").Run; other == used || len(s.warnings) != 1 {
		t.Errorf("run %s, with the warnings %q", other, s.warnings)
	}
}

func TestDamagedEndDoesNotGiveWayToAnEarlierEnd(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	s.put("h", "k", "old")
	earlier := s.begin()
	s.now() // the runs must not end in the same millisecond
	s.put("h", "k", "new")
	later := s.begin()
	s.expect(Target{}, "h: k=new")

	s.check(os.Remove(filepath.Join(s.dir, later.path, "base-000001.age")))
	snapshot, err := s.prepare(Target{})
	if err == nil {
		t.Fatalf("the archive's end is restored as %q", s.describe(snapshot))
	}
	unreachable, damaged := errors.AsType[*UnreachableError](err)
	if !damaged || !unreachable.Last.Equal(earlier.chain.last.time) {
		t.Fatalf("got %#v, want damage that names the moment %s", err, earlier.chain.last.time)
	}
	s.expect(Target{Time: unreachable.Last}, "h: k=old")
}

func TestRevisionThatSpansPagesIsRestoredWhole(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	r := s.begin()
	fillsAPage := []byte(strings.Repeat("v", api.MaxValue))
	_, err := s.cl.Batch(t.Context(), "h", []api.Change{{Key: "a", Value: fillsAPage}, {Key: "b"}}, client.BatchOptions{})
	s.check(err)
	page, err := s.cl.Log(t.Context(), "h", client.LogOptions{})
	s.check(err)
	if len(page.Revisions) != 1 || len(page.Revisions[0].Changes) != 1 {
		t.Fatal("the first page does not end within the revision")
	}

	s.step(r)
	snapshot, err := s.prepare(Target{})
	s.check(err)
	rows := 0
	for _, err := range snapshot.Tables[0].Rows {
		s.check(err)
		rows++
	}
	if rows != 2 || len(snapshot.Stale()) > 0 {
		t.Errorf("%d of 2 rows are restored, and the stale tables are %v", rows, snapshot.Stale())
	}
	if estimate := snapshot.Tables[0].EstimatedRows; estimate != 2 {
		t.Errorf("the estimate is %d rows", estimate)
	}
}

// storeIdleSegment stores the segment of a round whose hints say that no table has moved.
func (s *site) storeIdleSegment(r *run, at time.Time) {
	s.Helper()
	name := segmentName{number: r.chain.last.number + 1, time: at.UTC(), extension: r.chain.last.extension}
	w, err := newSegmentWriter(header{Run: r.name, Number: name.number, Time: name.time, Previous: r.chain.previous}, s.archiver.o.Recipients)
	s.check(err)
	s.check(r.chain.finishSegment(s.Context(), name, w))
}

func TestWriteThatAStaleHintDelayedIsRestored(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	r := s.begin()
	s.put("h", "k", "before")
	moment := s.now()
	s.put("h", "k", "after")
	s.storeIdleSegment(r, moment.Add(hintAge))
	s.step(r)
	s.expect(Target{Time: moment}, "h: k=before")
}

// flakyStore loses the answers to its puts, or the puts themselves.
type flakyStore struct {
	bucket.Store

	stores, answers bool
}

func (f *flakyStore) Put(ctx context.Context, name string, content io.Reader, size int64) (err error) {
	if f.stores {
		err = f.Store.Put(ctx, name, content, size)
	}
	if !f.answers {
		return errors.New("the bucket is down")
	}
	return err
}

func TestOutageOfTheBucketLosesNothingAndShowsInTheHealth(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	store := &flakyStore{Store: s.archiver.o.Store, stores: true, answers: true}
	s.archiver.o.Store = store
	r := s.begin()
	healthy := s.archiver.Health().Stored
	for i, stores := range []bool{false, true, false} {
		store.stores, store.answers = stores, false
		s.put("h", fmt.Sprint("k", i), "v")
		err := r.round(t.Context(), true)
		r.reporter.report(t.Context(), err)
		health := s.archiver.Health()
		if err == nil || !health.Stored.Equal(healthy) || health.Failures != int64(i+1) {
			t.Errorf("during the outage: %v, %+v", err, health)
		}
	}
	store.stores, store.answers = true, true
	s.step(r)
	s.expect(Target{}, "h: k0=v k1=v k2=v")
	if !s.archiver.Health().Stored.After(healthy) {
		t.Error("the health has not recovered")
	}
}

func TestRunsOverlapAndEndAtAnotherCluster(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	s.archiver.o.Every, s.archiver.o.BaseEvery = 20*time.Millisecond, 300*time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.archiver.Run(ctx) }()
	var last string
	s.await("three runs", func() bool {
		last = time.Now().String()
		s.put("h", "k", last)
		bases, _ := filepath.Glob(filepath.Join(s.dir, "*", "*", "000000002-*"))
		return len(bases) >= 3
	})
	stop()
	s.check(<-ended)
	s.expect(Target{}, "h: k="+last)
	a, err := Open(t.Context(), s.archiver.o.Store, OpenOptions{Now: time.Now()})
	s.check(err)
	if status, failed := a.Status(); failed != nil || len(status.Periods) != 1 {
		t.Errorf("%+v, %v", status, failed)
	}
	other := newSite(t).archiver.o
	other.Store = s.archiver.o.Store
	if err = New(other).Run(t.Context()); !errors.Is(err, ErrOtherCluster) {
		t.Errorf("the archiver of another cluster: %v", err)
	}
}

func TestRunWhoseFilesHaveGoneIsReplaced(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("h", "1h")
	s.archiver.o.Every = 20 * time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.archiver.Run(ctx) }()
	s.await("a base", func() bool { return !s.archiver.Health().Base.IsZero() })
	first := s.archiver.Health().Base
	s.check(os.Rename(filepath.Join(s.dir, s.archiver.cluster.String()), filepath.Join(s.dir, "away")))
	s.put("h", "k", "v")
	s.await("another base", func() bool { return s.archiver.Health().Base.After(first) })
	stop()
	s.check(<-ended)
	s.expect(Target{}, "h: k=v")
}

func TestTimesOfTheBaseAndOfTheLastScanCanBeRestored(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.create("plain", "")
	version := s.put("plain", "k", "base")
	r := s.begin()
	s.now()
	s.put("plain", "k", "last")
	s.step(r) // and then the archiver is killed
	s.expect(Target{Time: r.tables.byID[version.Table].asOf}, "plain: k=last")

	a, err := Open(t.Context(), s.archiver.o.Store, OpenOptions{Now: time.Now()})
	s.check(err)
	f := newFold(Target{}, true)
	s.check((&runReader{storedRun: a.order[0], o: s.readOptions()}).foldSegments(t.Context(), f))
	s.expect(Target{Time: f.copies[0].Tables[0].Time}, "plain: k=base")
}
