package backup_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/backup"
)

// newTarget returns a cluster without tables at a feature level. It refuses every write that has no route.
func newTarget(t *testing.T, level uint64) *cluster {
	t.Helper()
	c := newCluster(t, map[string]string{})
	c.routes["/v1/cluster/level"] = answerWith(api.ClusterLevel{Level: level})
	return c
}

// restore calls Restore with a first step that succeeds.
func (c *cluster) restore(r backup.Restoration) error {
	_, _, err := backup.Restore(c.t.Context(), c.client(), r, nil, func(context.Context) error { return nil })
	return err
}

func (c *cluster) wantNoWrite(path string) {
	c.t.Helper()
	for _, write := range c.written() {
		if strings.Contains(write, " "+path) {
			c.t.Errorf("the cluster has got %s", write)
		}
	}
}

// tableOf returns table t with the given rows, as the only source of a restore.
func tableOf(settings backup.Source, rows ...api.Change) []backup.Source {
	settings.Name = "t"
	settings.Rows = func(yield func(api.Change, error) bool) {
		for _, row := range rows {
			if !yield(row, nil) {
				return
			}
		}
	}
	return []backup.Source{settings}
}

func TestRestoreWritesNothingToAClusterThatCannotHoldAllOfTheBackup(t *testing.T) {
	for name, tc := range map[string]struct {
		level       uint64
		restoration backup.Restoration
		reason      string
	}{
		"a cluster that closes no tables": {4, backup.Restoration{Sources: tableOf(backup.Source{})}, "needs feature level 5"},
		"five replicas":                   {5, backup.Restoration{Sources: tableOf(backup.Source{Replicas: 5})}, "need 5 nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTarget(t, tc.level)

				wantError(t, c.restore(tc.restoration), tc.reason)
				c.wantNoWrite("/")
			})
		})
	}
}

// Without the level the tables would be filled while they are open. Without the grants or the
// default, clients could read rows that were hidden from them.
func TestNoRowIsRestoredAfterAFailedRequestThatProtectsTheRows(t *testing.T) {
	for path, reason := range map[string]string{
		"/v1/cluster/level":    "ask for the feature level",
		"/v1/access/app":       "the grants of client app",
		"/v1/cluster/defaults": "set the access of clients without grants",
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newTarget(t, 5)
			c.routes["/v1/access"] = answerWith(api.AccessList{Caller: "admin"})
			c.routes["/v1/access/app"] = answerWith(api.AccessResult{})
			c.routes[path] = refuseWith(api.CodeInternal)

			err := c.restore(backup.Restoration{
				Sources:  tableOf(backup.Source{}, api.Change{Key: "1"}),
				Access:   []api.Access{{Client: "app"}},
				Defaults: api.Defaults{NoAccess: true},
			})
			wantError(t, err, reason)
			c.wantNoWrite("/v1/tables")
		})
	}
}

// The first step restores the revocations, and a revoked key must not read a restored row.
func TestNothingIsRestoredIfTheFirstStepFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTarget(t, 5)
		restoration := backup.Restoration{Sources: tableOf(backup.Source{}, api.Change{Key: "1"})}
		first := func(context.Context) error { return backup.ErrOtherAuthority }

		_, _, err := backup.Restore(t.Context(), c.client(), restoration, nil, first)
		if !errors.Is(err, backup.ErrOtherAuthority) {
			t.Errorf("got %v, want the error of the first step", err)
		}
		c.wantNoWrite("/")
	})
}

func TestRestoreLeavesAnExistingTableAloneUnlessItCanContinueIt(t *testing.T) {
	plain := tableOf(backup.Source{}, api.Change{Key: "1"})
	history := tableOf(backup.Source{History: "1h", Revision: 1}, historyRow("1"), historyRow("2"))
	open := api.Export{History: "1h", Revision: 1}
	closed := api.Export{History: "1h", Revision: 1, Closed: true}
	brokenOff := answerWith(api.Export{}) // Without its last line, the table only seems to be empty.
	for reason, tc := range map[string]struct {
		sources  []backup.Source
		existing http.HandlerFunc
		readOnly bool
	}{
		"it has the unfinished import":          {sources: plain, existing: exportOf(closed)},
		"it is read-only":                       {sources: plain, existing: exportOf(api.Export{}), readOnly: true},
		"nothing was written":                   {sources: plain, existing: brokenOff},
		`row "0" is not in the backup`:          {sources: history, existing: exportOf(closed, historyRow("0"))},
		`is open to clients, and lacks row "2"`: {sources: history, existing: exportOf(open, historyRow("1"))},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newTarget(t, 5)
			c.holders["t"] = "abc"
			c.table = func(table *api.Table) { table.ReadOnly = tc.readOnly }
			c.routes["/v1/tables/t/export"] = tc.existing

			wantError(t, c.restore(backup.Restoration{Sources: tc.sources}), reason)
			c.wantNoWrite("/")
		})
	}
}

func TestRestoreOpensAHistoryTableWhoseLoadAnEarlierRunHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTarget(t, 5)
		c.holders["t"] = "abc"
		c.table = func(table *api.Table) {
			table.History = "1h"
			table.Restore = api.RestoreMark{ID: "monday", Closed: true}
		}
		c.routes["/v1/tables/t/export"] = exportOf(api.Export{History: "1h", Revision: 1, Closed: true}, historyRow("1"))
		c.routes["/v1/tables/t/load/begin"] = refuseWith(api.CodePreconditionFailed)
		c.routes["/v1/tables/t/restore"] = answerWith(api.Table{})
		sources := tableOf(backup.Source{History: "1h", Revision: 1}, historyRow("1"))

		mustSucceed(t, c.restore(backup.Restoration{ID: "monday", Sources: sources}))
		if !c.hasGot("PUT /v1/tables/t/restore", "monday") {
			t.Errorf("the cluster has got %q", c.written())
		}
	})
}

func TestRestoreKeepsTheDefaultLimitsOfTheTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTarget(t, 5)
		c.routes["/v1/cluster/defaults"] = answerWith(api.Defaults{Limits: api.TableLimits{Writes: 2}})

		mustSucceed(t, c.restore(backup.Restoration{Defaults: api.Defaults{Limits: api.TableLimits{Writes: 1}}}))
		c.wantNoWrite("/")
	})
}

// hasGot reports whether a request with that method and path had the text in its body.
func (c *cluster) hasGot(request, text string) bool {
	return slices.ContainsFunc(c.written(), func(write string) bool {
		body, matches := strings.CutPrefix(write, request+" ")
		return matches && strings.Contains(body, text)
	})
}
