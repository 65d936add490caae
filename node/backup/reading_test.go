package backup_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// wantMissing backs up the tables good and t, and requires that the backup has only the first.
func (c *cluster) wantMissing(reason string) {
	c.t.Helper()
	f := c.backUp(backup.CreateOptions{}, time.Hour, backup.ErrPartial)
	c.expect(backup.Chain{f}, map[string]string{"good": "123"})
	if len(f.Missing) != 1 || !strings.Contains(f.Missing[0].Reason, reason) {
		c.t.Errorf("the file calls these missing: %v; want the reason %q", f.Missing, reason)
	}
}

// A restore of such a backup would open the table with only a part of its rows.
func TestHalfRestoredHistoryTableIsMissingFromABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"good": "abc", "t": "abc"})
		c.table = func(table *api.Table) {
			if table.Name == "t" {
				table.History = "1h"
			}
		}
		halfRestored := api.Export{ClusterID: api.ClusterID{1}, History: "1h", Revision: 1, Closed: true}
		c.routes["/v1/tables/t/export"] = exportOf(halfRestored, historyRow("1"))

		c.wantMissing("its restore or import has not finished")
	})
}

func historyRow(key string) api.Change {
	return api.Change{Key: key, Value: []byte(key), Head: &api.RowHead{Created: 1, Modified: 1, Writes: 1}}
}

func TestExportThatDoesNotFitTheListOfTablesIsNotCopied(t *testing.T) {
	for reason, export := range map[string]api.Export{
		"belongs to another cluster":                  {ClusterID: api.ClusterID{2}},
		"it became a history table during the backup": {ClusterID: api.ClusterID{1}, History: "1h"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, map[string]string{"good": "abc", "t": "abc"})
			c.routes["/v1/tables/t/export"] = exportOf(export, api.Change{Key: "1"})

			c.wantMissing(reason)
		})
	}
}

func TestTableWithoutAQuorumIsReadFromItsNewestReplicaAndStaysMarkedAsStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"other": "abc", "t": "abc"})
		applied := map[string]uint64{"a": 9, "b": 7, "c": 8}
		c.routes["/cluster/status/local"] = func(w http.ResponseWriter, r *http.Request) {
			tables := []api.LocalTable{{Name: "t", Applied: applied[r.Host]}}
			writeJSON(w, api.LocalStatus{Node: r.Host, ClusterID: api.ClusterID{1}, Ready: true, Tables: tables})
		}
		c.routes["/v1/tables/t/export"] = func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("consistency") != "local" {
				refuse(w, api.CodeNoOwner)
				return
			}
			exportOf(api.Export{ClusterID: api.ClusterID{1}, Node: r.Host})(w, r)
		}

		full := c.backUp(backup.CreateOptions{AllowStale: true}, time.Hour, nil)
		if source := full.Tables[1].Node; source != "a" || len(full.Stale) != 1 {
			t.Errorf("the table was read from node %s, and these are stale: %v", source, full.Stale)
		}
		next := c.backUp(backup.CreateOptions{Since: backup.Chain{full}, Tables: []string{"other"}}, time.Second, nil)
		if len(next.Stale) != 1 {
			t.Errorf("the next backup carries the table over, and calls these stale: %v", next.Stale)
		}
	})
}

func TestTableWithoutAnyReplicaIsMissingEvenIfStaleRowsAreAllowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"good": "abc", "t": "c"})
		c.down = "c"

		f := c.backUp(backup.CreateOptions{AllowStale: true}, time.Minute, backup.ErrPartial)
		if len(f.Missing) != 1 || len(f.Stale) != 0 {
			t.Errorf("the file calls %v missing, and %v stale", f.Missing, f.Stale)
		}
	})
}

// Its versions are still log indexes, and a restore must open the table above all of them.
func TestReplicaThatHasNotSwitchedToHistoryGivesItsIndexAsTheRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		c.table = func(table *api.Table) { table.History = "1h" }
		c.routes["/v1/tables/t/export"] = exportOf(api.Export{ClusterID: api.ClusterID{1}, History: "1h", Position: api.Position{Index: 42}})

		if table := c.backUp(backup.CreateOptions{}, time.Second, nil).Tables[0]; table.Revision != 42 {
			t.Errorf("the table is %+v", table)
		}
	})
}

func TestBackupDoesNotWaitForAClosedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"good": "abc", "t": "abc"})
		c.table = func(table *api.Table) { table.Restore.Closed = table.Name == "t" }
		c.routes["/v1/tables/t/export"] = refuseWith(api.CodeNotReady)

		f := c.backUp(backup.CreateOptions{}, time.Second, backup.ErrPartial)
		if len(f.Missing) != 1 || !strings.Contains(f.Missing[0].Reason, "its restore or import has not finished") {
			t.Errorf("the file calls these missing: %v", f.Missing)
		}
	})
}
