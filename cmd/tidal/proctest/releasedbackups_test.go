package proctest_test

import (
	"archive/zip"
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// backedUp is a chain of backups, and the cluster's content when its last file was made.
type backedUp struct {
	Files  []string                 `json:"files"`
	Tables map[string]backedUpTable `json:"tables"`
}

type backedUpTable struct {
	Replicas int               `json:"replicas"`
	Rows     map[string][]byte `json:"rows"`
}

// content reads all tables.
func (c *cluster) content(t *testing.T) map[string]backedUpTable {
	t.Helper()
	var list struct{ Tables []api.Table }
	if err := c.getAny("/v1/tables", &list); err != nil {
		t.Fatal(err)
	}
	cl, all := c.clientOf(t, c.nodes...), map[string]backedUpTable{}
	for _, table := range list.Tables {
		rows := map[string][]byte{}
		for key, value := range scanTable(t, cl, table.Name, client.ScanOptions{}) {
			rows[key] = []byte(value)
		}
		all[table.Name] = backedUpTable{Replicas: len(table.Replicas), Rows: rows}
	}
	return all
}

// recordBackups records a full backup and an incremental one. In between, rows are added, changed and deleted, and
// tables are created, dropped and created again.
func (c *cluster) recordBackups(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	full, incremental := filepath.Join(dir, "full.gz"), filepath.Join(dir, "incremental.gz")
	for _, line := range []string{
		"tables create dropped", "rows put dropped key value", "tables create renewed", "rows put renewed old value",
		"tables create empty --replicas 1", "backup create " + full,
	} {
		c.admin(t, 0, line)
	}
	chains := []backedUp{{Files: []string{"full.gz"}, Tables: c.content(t)}}
	for _, path := range []string{"/v1/tables/dropped", "/v1/tables/renewed", "/v1/tables/rows/rows/k02"} {
		if a := c.must(t, 0, http.MethodDelete, path, "", nil); a.status/100 != 2 {
			t.Fatalf("DELETE %s: %s", path, a)
		}
	}
	for _, line := range []string{
		"tables create renewed", "rows put renewed new value", "tables create later", "rows put later key value",
		"rows put rows k04 changed", "rows put rows added value", "backup create " + incremental + " --since " + full,
	} {
		c.admin(t, 0, line)
	}
	text, err := json.Marshal(append(chains, backedUp{Files: []string{"full.gz", "incremental.gz"}, Tables: c.content(t)}))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "chains.json"), text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	writeArchive(t, filepath.Join("..", "testdata", "released", *record, "backups.zip"), dir)
}

// TestBackupsOfReleasesRestore verifies and restores each release's backups, and compares all tables.
func TestBackupsOfReleasesRestore(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("../testdata/released/*/backups.zip")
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
				c := newCluster(t, clusterOptions{direct: true})
				if code, out := c.tidal(t, append([]string{"backup", "verify"}, files...)...); code != 0 {
					t.Fatalf("verify: exit %d\n%s", code, out)
				}
				c.startAll(t)
				c.admin(t, 0, "backup restore "+strings.Join(files, " "))
				got := c.content(t)
				if len(chain.Tables) == 0 || len(got) != len(chain.Tables) {
					t.Errorf("restored %v, want %v", slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(chain.Tables)))
				}
				for name, want := range chain.Tables {
					if got[name].Replicas != want.Replicas || !maps.EqualFunc(got[name].Rows, want.Rows, slices.Equal) {
						t.Errorf("table %s has %d replicas and the rows %q, want %d and %q", name, got[name].Replicas, got[name].Rows, want.Replicas, want.Rows)
					}
				}
			})
		}
	}
}

func unpackBackups(t *testing.T, archive string) (dir string, chains []backedUp) {
	t.Helper()
	z, err := zip.OpenReader(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	dir = t.TempDir()
	if err = os.CopyFS(dir, z); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "chains.json"))
	if err == nil {
		err = json.Unmarshal(text, &chains)
	}
	if err != nil || len(chains) == 0 {
		t.Fatalf("%s has %d chains: %v", archive, len(chains), err)
	}
	return dir, chains
}
