package backup_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// manyTables is more than a restore fills at a time.
const manyTables = 40

// newTargetOfMany returns an empty cluster that takes the returned sources. They are named t00, t01 and so on.
func newTargetOfMany(t *testing.T) (*cluster, []backup.Source) {
	t.Helper()
	c := newTarget(t, 5)

	var sources []backup.Source
	for number := range manyTables {
		source := tableOf(backup.Source{}, api.Change{Key: "1"})[0]
		source.Name = fmt.Sprintf("t%02d", number)
		sources = append(sources, source)

		path := "/v1/tables/" + source.Name
		c.routes[path] = answerWith(api.Table{Name: source.Name, Restore: api.RestoreMark{ID: "unnamed", Closed: true}})
		c.routes[path+"/export"] = exportOf(api.Export{Position: api.Position{Table: 2, Index: 1}})
		c.routes[path+"/import"] = answerWith(struct{}{})
		c.routes[path+"/restore"] = answerWith(api.Table{})
	}
	return c, sources
}

// tablesWrittenAt returns the tables that have got a request at a route, in the order of those requests.
func (c *cluster) tablesWrittenAt(route string) []string {
	var tables []string
	for _, write := range c.written() {
		path := strings.Fields(write)[1]
		if table, isRoute := strings.CutSuffix(strings.TrimPrefix(path, "/v1/tables/"), "/"+route); isRoute {
			tables = append(tables, table)
		}
	}
	return tables
}

func TestSmallTablesAreFilledSideBySideAndOpenInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, sources := newTargetOfMany(t)
		firstMayCommit := make(chan struct{})
		c.routes["/v1/tables/t00/import"] = func(http.ResponseWriter, *http.Request) { <-firstMayCommit }

		outcome := make(chan error)
		go func() { outcome <- c.restore(backup.Restoration{Sources: sources}) }()
		synctest.Wait()

		if filled := len(c.tablesWrittenAt("import")); filled < 2 || filled == manyTables {
			t.Errorf("%d tables are filled beside the first, want some but not all", filled-1)
		}
		if opened := c.tablesWrittenAt("restore"); len(opened) > 0 {
			t.Errorf("the tables %q have opened before the first", opened)
		}

		close(firstMayCommit)
		mustSucceed(t, <-outcome)
		if opened := c.tablesWrittenAt("restore"); len(opened) != manyTables || !slices.IsSorted(opened) {
			t.Errorf("the tables have opened in the order %q", opened)
		}
	})
}

func TestNoFurtherTableIsCreatedAfterARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, sources := newTargetOfMany(t)
		for _, source := range sources {
			c.routes["/v1/tables/"+source.Name] = refuseWith(api.CodeForbidden)
		}

		wantError(t, c.restore(backup.Restoration{Sources: sources}), "close table")
		if requests := len(c.written()); requests > manyTables/2 {
			t.Errorf("the restore has tried to create %d tables", requests)
		}
	})
}

func TestNoTableOpensFromTheFirstIncompleteOneOn(t *testing.T) {
	for name, breakThirdTable := range map[string]func(c *cluster, source *backup.Source, interrupt func()){
		"the cluster refuses a batch": func(c *cluster, _ *backup.Source, _ func()) {
			c.routes["/v1/tables/t02/import"] = refuseWith(api.CodeForbidden)
		},
		"the source breaks off": func(_ *cluster, source *backup.Source, _ func()) {
			source.Rows = func(yield func(api.Change, error) bool) {
				_ = yield(api.Change{Key: "1"}, nil) && yield(api.Change{}, errors.New("unreadable"))
			}
		},
		"the operator interrupts": func(_ *cluster, source *backup.Source, interrupt func()) {
			source.Rows = func(yield func(api.Change, error) bool) {
				synctest.Wait() // The earlier tables open meanwhile.
				interrupt()
				yield(api.Change{Key: "1"}, nil)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, sources := newTargetOfMany(t)
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				breakThirdTable(c, &sources[2], interrupt)

				complete, _, err := backup.Restore(ctx, c.client(), backup.Restoration{Sources: sources}, nil, func(context.Context) error { return nil })

				wantError(t, err, "table t02 is incomplete after 0 rows")
				if wasInterrupted := ctx.Err() != nil; strings.Contains(err.Error(), "interrupted") != wasInterrupted {
					t.Errorf("the error names a wrong cause: %v", err)
				}
				if opened := c.tablesWrittenAt("restore"); !slices.Equal(opened, []string{"t00", "t01"}) || len(complete) != 2 {
					t.Errorf("the tables %q have opened, and the result is %+v", opened, complete)
				}
			})
		})
	}
}

// The stand-in for the links takes one import at a time, at the rate that 10 Mbit/s leave for two followers.
func TestAllTablesTogetherKeepSlowLinksFree(t *testing.T) {
	const bytesPerSecond = 625_000
	synctest.Test(t, func(t *testing.T) {
		c, sources := newTargetOfMany(t)
		rows := make([]api.Change, 100)
		for i := range rows {
			rows[i] = api.Change{Key: fmt.Sprintf("%03d", i), Value: []byte(strings.Repeat("v", 1000))}
		}

		link := make(chan struct{}, 1)
		var longestWait time.Duration
		for i := range sources {
			sources[i].Rows = tableOf(backup.Source{}, rows...)[0].Rows
			c.routes["/v1/tables/"+sources[i].Name+"/import"] = func(w http.ResponseWriter, r *http.Request) {
				arrived := time.Now()
				link <- struct{}{}
				<-time.After(time.Duration(r.ContentLength) * time.Second / bytesPerSecond)
				longestWait = max(longestWait, time.Since(arrived))
				<-link
				writeJSON(w, struct{}{})
			}
		}

		mustSucceed(t, c.restore(backup.Restoration{Sources: sources}))

		// A batch that overtakes another is quick, and lets the window grow too far once.
		if longestWait > 700*time.Millisecond {
			t.Errorf("a write behind the restore would have waited for %v", longestWait)
		}
	})
}

// The first table crosses no slow link, so its quick commits must prove nothing for the others.
func TestQuickTableDoesNotWidenTheWindowOfOtherLinks(t *testing.T) {
	const bytesPerSecond = 250_000
	onAllNodes := []api.Replica{{Node: "a"}, {Node: "b"}, {Node: "c"}}

	for name, quickTable := range map[string]api.Table{
		"it has one replica":    {Owner: "a", Replicas: onAllNodes[:1]},
		"it has another owner":  {Owner: "b", Replicas: onAllNodes},
		"it has other replicas": {Owner: "a", Replicas: []api.Replica{{Node: "a"}, {Node: "d"}, {Node: "e"}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, sources := newTargetOfMany(t)
			sources = sources[:4]
			rows := make([]api.Change, 800)
			for i := range rows {
				rows[i] = api.Change{Key: fmt.Sprintf("%03d", i), Value: []byte(strings.Repeat("v", 5000))}
			}

			link := make(chan struct{}, 1)
			var longestWait time.Duration
			crossSlowLink := func(w http.ResponseWriter, r *http.Request) {
				arrived := time.Now()
				link <- struct{}{}
				<-time.After(time.Duration(r.ContentLength) * time.Second / bytesPerSecond)
				longestWait = max(longestWait, time.Since(arrived))
				<-link
				writeJSON(w, struct{}{})
			}
			for i := range sources {
				path := "/v1/tables/" + sources[i].Name
				table := quickTable
				sources[i].Rows = tableOf(backup.Source{}, rows...)[0].Rows
				if i > 0 {
					table = api.Table{Owner: "a", Replicas: onAllNodes}
					sources[i].Rows = tableOf(backup.Source{}, rows[:100]...)[0].Rows
					c.routes[path+"/import"] = crossSlowLink
				}
				table.Name = sources[i].Name
				table.Restore = api.RestoreMark{ID: "unnamed", Closed: true}
				c.routes[path] = answerWith(table)
			}

			mustSucceed(t, c.restore(backup.Restoration{Sources: sources}))
			if longestWait > time.Second {
				t.Errorf("after a table that is quick because %s, a write would have waited for %v", name, longestWait)
			}
		})
	}
}

func TestRestoreEndsOnlyWhenASlowReplicaHasItsRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, sources := newTargetOfMany(t)
		sources[0].Rows = tableOf(backup.Source{}, api.Change{Key: "1", Value: make([]byte, 100_000)})[0].Rows

		caughtUp := time.Now().Add(2 * time.Second)
		c.routes["/v1/tables/t00"] = func(w http.ResponseWriter, _ *http.Request) {
			lag := int64(max(time.Until(caughtUp), 0))
			replicas := []api.Replica{{Node: "c", Voter: true, Live: true, Lag: &lag}}
			writeJSON(w, api.Table{Name: "t00", Replicas: replicas, Restore: api.RestoreMark{ID: "unnamed", Closed: true}})
		}

		mustSucceed(t, c.restore(backup.Restoration{Sources: sources[:1]}))
		if early := time.Until(caughtUp); early > 0 {
			t.Errorf("the restore has ended %v before the replica had its rows", early)
		}
	})
}
