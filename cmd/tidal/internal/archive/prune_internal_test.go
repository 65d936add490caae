package archive

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/bucket"
)

// fakeRun describes the objects of a run. Its times are hours before the present.
type fakeRun struct {
	began, ended int // ended is -1 for a run without segments
	manifest     manifest
	closed       bool
}

func present() time.Time { return time.Date(2027, 1, 12, 0, 0, 0, 0, time.UTC) }

func hoursAgo(n int) time.Time { return present().Add(-time.Duration(n) * time.Hour) }

func storeRuns(t *testing.T, runs ...fakeRun) []*storedRun {
	t.Helper()
	store, _ := bucket.Open(t.TempDir(), bucket.Options{})
	for _, r := range runs {
		r.manifest.Format, r.manifest.Run = format, newRunName(hoursAgo(r.began))
		content, err := json.Marshal(r.manifest)
		if err != nil {
			t.Fatal(err)
		}
		names := []string{manifestName, "base-000001.gz", "notes.txt"}
		if r.ended >= 0 {
			names = append(names, segmentName{number: 1, time: hoursAgo(r.ended), last: r.closed, extension: ".gz"}.String())
		}
		for _, name := range names {
			if err = (folder{store, r.manifest.Run}).put(t.Context(), name, content); err != nil {
				t.Fatal(err)
			}
		}
	}
	listed, err := listRuns(t.Context(), store, "")
	if err != nil {
		t.Fatal(err)
	}
	return listed
}

func TestPruningDeletesWholeOldRunsAndNeverTheLastGoodOne(t *testing.T) {
	t.Parallel()
	good, empty, partial := manifest{Tables: 1}, manifest{}, manifest{Tables: 1, Missing: []string{"t"}}
	for name, c := range map[string]struct {
		runs []fakeRun
		left string // for each run, whether it is left
	}{
		"the run that covers the start stays": {[]fakeRun{{began: 90, ended: 60, manifest: good}, {began: 60, ended: 40, manifest: good}, {began: 40, manifest: good}}, "-++"},
		"the last run stays at any age":       {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 80, ended: 70, manifest: good}}, "-+"},
		"an empty base displaces nothing":     {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 5, manifest: empty}}, "++"},
		"nor does a partial one":              {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 5, manifest: partial}}, "++"},
		"nor one that lacks a part":           {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 5, manifest: manifest{Tables: 1, Parts: []part{{Name: "x"}}}}}, "++"},
		"nor one without a segment":           {[]fakeRun{{began: 90, ended: 80, manifest: good}, {began: 5, ended: -1, manifest: good}}, "++"},
		"an abandoned base goes":              {[]fakeRun{{began: 90, ended: -1, manifest: good}, {began: 5, manifest: good}}, "-+"},
	} {
		runs := storeRuns(t, c.runs...)
		if _, err := prune(t.Context(), runs, hoursAgo(48), present()); err != nil {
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
	t.Parallel()
	for _, c := range []struct {
		run   fakeRun
		count int
		want  time.Duration
	}{{fakeRun{}, 5, 0}, {fakeRun{}, 7, 20 * time.Second}, {fakeRun{ended: -1}, 30, time.Hour}, {fakeRun{closed: true}, 30, 0}, {fakeRun{began: 25}, 30, 0}} {
		at, err := nextBase(t.Context(), storeRuns(t, slices.Repeat([]fakeRun{c.run}, c.count)...), present())
		if err != nil || at.Sub(present()) != c.want {
			t.Errorf("%d runs like %+v: a pause of %s, %v", c.count, c.run, at.Sub(present()), err)
		}
	}
}
