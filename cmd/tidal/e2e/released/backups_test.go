package released_test

import (
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

// backedUp is a chain of backups, and the cluster's content when its last file was made.
type backedUp struct {
	Files    []string                 `json:"files"`
	Tables   map[string]backedUpTable `json:"tables"`
	Access   []api.Access             `json:"access"`
	Defaults api.Defaults             `json:"defaults,omitzero"`
}

type backedUpTable struct {
	Replicas int               `json:"replicas"`
	Rows     map[string][]byte `json:"rows"`
	History  *backedUpHistory  `json:"history,omitempty"`
	ReadOnly bool              `json:"read_only,omitempty"`
	Limits   api.TableLimits   `json:"limits,omitzero"`
	Zones    api.Zones         `json:"preferred_zones,omitempty"`
}

// backedUpHistory is the state that a history table has beside its rows.
type backedUpHistory struct {
	Setting api.History             `json:"setting"`
	Leases  []api.LeaseTerm         `json:"leases"`
	Heads   map[string]backedUpHead `json:"heads"`
}

// backedUpHead is an api.RowHead that can be written as JSON.
type backedUpHead struct {
	Created  int64       `json:"created"`
	Modified int64       `json:"modified"`
	Writes   int64       `json:"writes"`
	Lease    api.LeaseID `json:"lease,omitzero"`
}

// chainOf returns the cluster's content as that of a chain of files.
func chainOf(t *testing.T, c *rig.Cluster, files ...string) backedUp {
	t.Helper()
	var access api.AccessList
	if err := c.GetAny("/v1/access", &access); err != nil {
		t.Fatal(err)
	}
	var defaults api.Defaults
	if err := c.GetAny("/v1/cluster/defaults", &defaults); err != nil {
		t.Fatal(err)
	}
	return backedUp{Files: files, Tables: content(t, c), Access: access.Clients, Defaults: defaults}
}

// checkRestored compares the cluster's content with a recorded one.
func checkRestored(t *testing.T, c *rig.Cluster, want *backedUp) {
	t.Helper()
	got := chainOf(t, c, want.Files...)
	diff := cmp.Diff(*want, got, cmpopts.EquateEmpty())
	if diff != "" {
		t.Errorf("the restored cluster differs (-recorded +restored):\n%s", diff)
	}
}

// historyOf returns nil for a table without history.
func historyOf(t *testing.T, cl *client.Client, table *api.Table) *backedUpHistory {
	t.Helper()
	if table.History == "" {
		return nil
	}
	export, err := cl.ExportWith(t.Context(), cl.Endpoints()[0], table.Name, client.ExportOptions{Revisions: true})
	if err != nil {
		t.Fatal(err)
	}
	defer export.Close()
	h := &backedUpHistory{Setting: table.History, Leases: export.Terms, Heads: map[string]backedUpHead{}}
	for row, err := range export.Rows {
		if err != nil {
			t.Fatal(err)
		}
		h.Heads[row.Key] = backedUpHead(*row.Head)
	}
	return h
}

// content reads all tables.
func content(t *testing.T, c *rig.Cluster) map[string]backedUpTable {
	t.Helper()
	var list struct{ Tables []api.Table }
	if err := c.GetAny("/v1/tables", &list); err != nil {
		t.Fatal(err)
	}
	cl, all := c.ClientOf(t, c.Nodes...), map[string]backedUpTable{}
	for _, table := range list.Tables {
		rows := map[string][]byte{}
		for key, value := range rig.ScanTable(t, cl, table.Name, client.ScanOptions{}) {
			rows[key] = []byte(value)
		}
		all[table.Name] = backedUpTable{
			Replicas: len(table.Replicas), Rows: rows, History: historyOf(t, cl, &table),
			ReadOnly: table.ReadOnly, Limits: table.Limits, Zones: table.PreferredZones,
		}
	}
	return all
}

// recordBackups records a full backup and an incremental one. In between, rows are added, changed and deleted, and
// tables are created, dropped and created again.
func recordBackups(t *testing.T, c *rig.Cluster, into string) {
	t.Helper()
	dir := t.TempDir()
	full, incremental := filepath.Join(dir, "full.gz"), filepath.Join(dir, "incremental.gz")
	for _, line := range []string{
		"tables create dropped --no-history", "rows put dropped key value", "tables create renewed --no-history", "rows put renewed old value",
		"tables create empty --no-history --replicas 1", "backup create " + full,
	} {
		c.Admin(t, 0, line)
	}
	chains := []backedUp{chainOf(t, c, "full.gz")}
	for _, path := range []string{"/v1/tables/dropped", "/v1/tables/renewed", "/v1/tables/rows/rows/k02"} {
		if a := c.Must(t, 0, http.MethodDelete, path, "", nil); a.Status/100 != 2 {
			t.Fatalf("DELETE %s: %s", path, a)
		}
	}
	for _, line := range []string{
		"tables create renewed --no-history", "rows put renewed new value", "tables create later --no-history", "rows put later key value",
		"rows put rows k04 changed", "rows put rows added value", "rows put etcd counted 4", "rows remove etcd large",
		"tables limit kept --reads 6500", "tables limit --default --reads 9500", "tables prefer later --zone north",
		"access grant reports=reader --table later", "backup create " + incremental + " --since " + full,
	} {
		c.Admin(t, 0, line)
	}
	chains = append(chains, chainOf(t, c, "full.gz", "incremental.gz"))
	writeJSON(t, filepath.Join(dir, "chains.json"), chains)
	writeArchive(t, filepath.Join(into, "backups.zip"), dir)
}

// TestBackupsOfReleasesRestore verifies and restores each release's backups, and compares all tables, grants and settings.
func TestBackupsOfReleasesRestore(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("../../testdata/released/*/backups.zip")
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives: %v", len(archives), err)
	}
	for _, path := range archives {
		dir, chains := unpackBackups(t, path)
		for _, chain := range chains {
			t.Run(filepath.Base(filepath.Dir(path))+"/"+strconv.Itoa(len(chain.Files)), func(t *testing.T) {
				t.Parallel()
				var files []string
				for _, name := range chain.Files {
					files = append(files, filepath.Join(dir, name))
				}
				c := rig.NewCluster(t, rig.Options{Direct: true})
				if code, out := c.Tidal(t, append([]string{"backup", "verify"}, files...)...); code != 0 {
					t.Fatalf("verify: exit %d\n%s", code, out)
				}
				c.StartAll(t)
				c.Admin(t, 0, "backup restore "+strings.Join(files, " "))
				checkRestored(t, c, &chain)
			})
		}
	}
}

func unpackBackups(t *testing.T, archive string) (dir string, chains []backedUp) {
	t.Helper()
	dir = t.TempDir()
	readArchive(t, archive, dir)
	readJSON(t, filepath.Join(dir, "chains.json"), &chains)
	if len(chains) == 0 {
		t.Fatalf("%s has no chains", archive)
	}
	return dir, chains
}
