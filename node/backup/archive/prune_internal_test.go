package archive

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/backup/bucket"
)

// fakeRun describes the objects of a run. Its times are hours before the present.
type fakeRun struct {
	began, ended int // ended is -1 for a run without segments
	manifest     manifest
	closed       bool
	unordered    bool // its manifest does not name the run before it
}

func present() time.Time { return time.Date(2027, 1, 12, 0, 0, 0, 0, time.UTC) }

func hoursAgo(n int) time.Time { return present().Add(-time.Duration(n) * time.Hour) }

func storeRuns(t *testing.T, runs ...fakeRun) (*Archive, []folder) {
	t.Helper()
	store, _ := bucket.Open(t.TempDir(), bucket.Options{})
	var folders []folder
	for _, r := range runs {
		if len(folders) > 0 && !r.unordered {
			r.manifest.Follows = map[string]int{folders[len(folders)-1].path: 2}
		}
		r.manifest.Format, r.manifest.Run = format, newRunName(hoursAgo(r.began))
		folders = append(folders, folder{store, r.manifest.Run})
		content, err := json.Marshal(r.manifest)
		if err != nil {
			t.Fatal(err)
		}
		names := []string{manifestName, "base-000001.gz", "notes.txt"}
		if r.ended != -1 {
			names = append(names, segmentName{number: 1, time: hoursAgo(r.began), extension: ".gz"}.String())
			names = append(names, segmentName{number: 2, time: hoursAgo(r.ended), last: r.closed, extension: ".gz"}.String())
		}
		for _, name := range names {
			if err = (folder{store, r.manifest.Run}).put(t.Context(), name, content); err != nil {
				t.Fatal(err)
			}
		}
	}
	listed, err := Open(t.Context(), store, OpenOptions{Now: present()})
	if err != nil {
		t.Fatal(err)
	}
	return listed, folders
}

func TestPruningDeletesWholeOldRunsAndNeverTheLastGoodOne(t *testing.T) {
	t.Parallel()
	good, empty, partial := manifest{Tables: 1}, manifest{}, manifest{Tables: 1, Missing: []string{"t"}}
	for name, c := range map[string]struct {
		runs []fakeRun
		left string // for each run, whether it is left
	}{
		"the run that covers the start stays": {[]fakeRun{{began: 90, ended: 60, manifest: good}, {began: 60, ended: 40, manifest: good}, {began: 40, manifest: good}}, "-++"},
		"the last run stays at any age":       {[]fakeRun{{began: 900, ended: 800, manifest: good}, {began: 800, ended: 700, manifest: good}}, "-+"},
		"a pause does not count":              {[]fakeRun{{began: 900, ended: 800, manifest: good}, {began: 800, ended: 710, manifest: good}, {began: 710, ended: 700, manifest: good}, {began: 1, manifest: good}}, "-+++"},
		"a run dated too early stays":         {[]fakeRun{{began: 90, ended: 20, manifest: good}, {began: 900, ended: 899, manifest: good}, {began: 20, manifest: good}}, "+++"},
		"a future run goes with the next":     {[]fakeRun{{began: -90, ended: -91, manifest: good}, {began: 90, ended: 80, manifest: good}, {began: 80, manifest: good}}, "--+"},
		"and not before it":                   {[]fakeRun{{began: -90, ended: -91, manifest: good}, {began: 90, ended: 20, manifest: good}, {began: 20, manifest: good}}, "+++"},
		"a future run displaces nothing":      {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 80, ended: 1, manifest: empty}, {began: -90, ended: -91, manifest: good}}, "+++"},
		"an empty base displaces nothing":     {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 80, manifest: empty}}, "++"},
		"nor does a partial one":              {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 80, manifest: partial}}, "++"},
		"nor one that lacks a part":           {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 80, manifest: manifest{Tables: 1, Parts: []part{{Name: "x"}}}}}, "++"},
		"nor one without a segment":           {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 5, ended: -1, manifest: good}}, "++"},
		"an abandoned base goes":              {[]fakeRun{{began: 90, ended: -1, manifest: good}, {began: 5, manifest: good}}, "-+"},
	} {
		a, runs := storeRuns(t, c.runs...)
		if _, err := deleteRuns(t.Context(), a.expired(48*time.Hour, 0)); err != nil {
			t.Fatal(err)
		}
		var left strings.Builder
		for _, r := range runs {
			entries, _ := r.store.List(t.Context(), r.path)
			if len(entries) == 1 && entries[0].Name == "notes.txt" { // a stranger's file stays
				left.WriteString("-")
			} else {
				left.WriteString("+")
			}
		}
		if left.String() != c.left {
			t.Errorf("%s: %s is left, want %s", name, &left, c.left)
		}
	}
}

func TestOnlyManyCrashesDelayABase(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for _, c := range []struct {
		run   fakeRun
		count int
		want  time.Duration
	}{{fakeRun{}, 5, 0}, {fakeRun{}, 7, 20 * time.Second}, {fakeRun{ended: -1}, 30, time.Hour}, {fakeRun{closed: true}, 30, 0}, {fakeRun{began: 25}, 30, 0}} {
		a, _ := storeRuns(t, slices.Repeat([]fakeRun{c.run}, c.count)...)
		if pause := max(a.nextBase().Sub(present()), 0); pause != c.want {
			t.Errorf("%d runs like %+v: a pause of %s", c.count, c.run, pause)
		}
	}
}

// The manifests of release 0.4.0 do not order its runs.
func TestRunOfAnEarlierReleaseThatEndsInTheFutureIsAnAlarmAndNotTheNewest(t *testing.T) {
	t.Parallel()
	a, runs := storeRuns(t, fakeRun{began: 9, ended: -700}, fakeRun{began: 5, unordered: true})
	status, err := a.Status()
	if err != nil || !strings.Contains(status.Fault, runs[0].path+" is dated in the future") || !status.Stored.Equal(present()) {
		t.Errorf("%+v, %v", status.Verdict, err)
	}
	best := a.runsFor(&Target{})
	if best[0].name != runs[1].path || !strings.Contains(a.clockWarning(best, &Target{}), runs[0].path) {
		t.Errorf("a restore takes run %s, with the doubt %q", best[0].name, a.clockWarning(best, &Target{}))
	}
	if between := a.runsFor(&Target{Time: hoursAgo(7)}); len(between) > 0 {
		t.Errorf("run %s claims a moment between the runs", between[0].name)
	}
}

func TestTableWithoutHistoryInARunOfAnEarlierReleaseIsAsOldAsTheBase(t *testing.T) {
	t.Parallel()
	a, _ := storeRuns(t, fakeRun{began: 9, manifest: manifest{Plain: []string{"orders"}}})
	if status, err := a.Status(); err != nil || !status.Stored.Equal(hoursAgo(9)) || status.Table != "orders" {
		t.Errorf("%+v, %v", status.Verdict, err)
	}
}

func TestUnfinishedBaseIsAbandonedOnlyAfterADay(t *testing.T) {
	t.Parallel()
	stored, _ := storeRuns(t, fakeRun{began: 25, ended: -1}, fakeRun{began: 23, ended: -1})
	for _, r := range stored.runs {
		r.problem = errMissing
	}
	if runs := stored.abandoned(); len(runs) != 1 || !runs[0].began.Equal(hoursAgo(25)) {
		t.Errorf("%d runs are abandoned, want only the older one", len(runs))
	}
}
