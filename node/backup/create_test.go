package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// backUp creates a backup within a time limit, and returns it as it is read back.
func (c *cluster) backUp(o backup.CreateOptions, limit time.Duration, want error) *backup.File {
	c.t.Helper()
	var out bytes.Buffer
	began := time.Now()
	if _, err := backup.Create(c.t.Context(), c.client(), &out, o); !errors.Is(err, want) || time.Since(began) > limit {
		c.t.Fatalf("the backup ended after %v with %v; want %v within %v", time.Since(began), err, want, limit)
	}
	f, err := backup.OpenStream(c.t.Context(), fmt.Sprint("file", len(o.Since)), &out)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(f.Close)
	return f
}

// expect compares the keys of the tables that a chain restores.
func (c *cluster) expect(chain backup.Chain, want map[string]string) {
	c.t.Helper()
	sources, err := chain.Sources(nil)
	got := map[string]string{}
	for _, s := range sources {
		for row, failed := range s.Rows {
			got[s.Name], err = got[s.Name]+row.Key, errors.Join(err, failed)
		}
	}
	if err != nil || !maps.Equal(got, want) {
		c.t.Errorf("the backup has %v, want %v: %v", got, want, err)
	}
}

func TestFrozenNodesDoNotDelayBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc", "u": "abc"})
		c.freeze("bc")
		c.expect(backup.Chain{c.backUp(backup.CreateOptions{}, time.Second/2, nil)}, map[string]string{"t": "123", "u": "123"})
	})
}

func TestBackupLeavesNodeThatFreezesHalfway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "ab", "u": "ab"})
		c.breaks = func(node string) bool { c.freeze("b"); return node == "b" }
		c.expect(backup.Chain{c.backUp(backup.CreateOptions{}, 4*time.Second, nil)}, map[string]string{"t": "123", "u": "123"})
	})
}

func TestUnavailableTablesDoNotCostTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"z": "abc"})
		for i := range 50 {
			c.holders[fmt.Sprint("cache", i)] = "c"
		}
		c.down = "c"
		f := c.backUp(backup.CreateOptions{}, 3*time.Second, backup.ErrPartial)
		c.expect(backup.Chain{f}, map[string]string{"z": "123"})
		if len(f.Missing) != 50 || !strings.Contains(f.Missing[49].Reason, "node c is down") {
			t.Fatalf("the file calls these missing: %v", f.Missing)
		}
		if _, err := (backup.Chain{f}).Sources([]string{"cache7"}); err == nil || !strings.Contains(err.Error(), "node c is down") {
			t.Errorf("the restore of a missing table: %v", err)
		}
		dir := t.TempDir()
		_, partial := backup.CreateFile(t.Context(), c.client(), filepath.Join(dir, "partial"), backup.CreateOptions{})
		_, empty := backup.CreateFile(t.Context(), c.client(), filepath.Join(dir, "empty"), backup.CreateOptions{Exclude: []string{"z"}})
		if files, _ := os.ReadDir(dir); !errors.Is(partial, backup.ErrPartial) || !errors.Is(empty, backup.ErrNothingRead) || len(files) != 1 || files[0].Name() != "partial" {
			t.Errorf("after %.30v and %.30v the files are %v", partial, empty, files)
		}
	})
}

func TestChainKeepsOrNamesEveryTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"down": "c", "dropped": "a", "excluded": "a", "other": "a", "selected": "a"})
		chain := backup.Chain{c.backUp(backup.CreateOptions{Exclude: []string{"excluded"}}, time.Second, nil)}
		delete(c.holders, "dropped")
		c.keys, c.down = []string{"2", "4"}, "c"
		chain = append(chain, c.backUp(backup.CreateOptions{Since: chain, Tables: []string{"selected", "down"}}, time.Minute, backup.ErrPartial))
		c.expect(chain, map[string]string{"down": "123", "other": "123", "selected": "24"})
		var leftOut []string
		for _, gap := range chain.LeftOut() {
			leftOut = append(leftOut, gap.Table)
		}
		if !slices.Equal(leftOut, []string{"dropped", "excluded"}) {
			t.Errorf("the chain names %v as left out", leftOut)
		}
		c.down = ""
		chain = append(chain, c.backUp(backup.CreateOptions{Since: chain}, time.Second, nil))
		c.expect(chain, map[string]string{"down": "24", "excluded": "24", "other": "24", "selected": "24"})
	})
}

func TestPipesNeedNoTemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc", "u": "abc"})
		var exports atomic.Int32
		c.breaks = func(string) bool { return exports.Add(1) != 3 && exports.Load() != 5 }
		c.expect(backup.Chain{c.backUp(backup.CreateOptions{}, time.Second, nil)}, map[string]string{"t": "123", "u": "123"})
	})
}

func TestMissingDirectoryIsNamed(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "absent")
	_, err := backup.CreateFile(t.Context(), nil, filepath.Join(dir, "x.gz"), backup.CreateOptions{})
	if err == nil || !strings.Contains(err.Error(), "directory "+dir+":") || strings.Contains(err.Error(), "partial") {
		t.Error(err)
	}
}

func TestBackupWithoutItsSettingsIsPartial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		fail := func(w http.ResponseWriter, _ *http.Request) { refuse(w, api.CodeInternal) }
		c.routes = map[string]http.HandlerFunc{"/v1/certs/registry": fail, "/v1/cluster/revisions": fail}
		f := c.backUp(backup.CreateOptions{}, time.Hour, backup.ErrPartial)
		c.expect(backup.Chain{f}, map[string]string{"t": "123"})
		if gaps := backup.DescribeGaps(f.Missing); len(gaps) != 2 || !strings.HasPrefix(gaps[0], "settings of the cluster: the revocations") {
			t.Errorf("the gaps are %q", gaps)
		}
		c.backUp(backup.CreateOptions{Tables: []string{"t"}}, time.Hour, nil)
	})
}

func TestBackupHasTheTablesThatAGrantRevealsAfterTheyWereListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		c.routes = map[string]http.HandlerFunc{"/v1/access": func(w http.ResponseWriter, _ *http.Request) {
			c.holders["hidden"] = "abc"
			writeJSON(w, api.AccessList{Caller: "job"})
		}}
		c.expect(backup.Chain{c.backUp(backup.CreateOptions{}, time.Second, nil)}, map[string]string{"t": "123", "hidden": "123"})
	})
}

func TestBackupFailsIfItsClientIsConfinedWhileItReadsTheSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		var asked atomic.Bool
		c.routes = map[string]http.HandlerFunc{"/v1/access": func(w http.ResponseWriter, _ *http.Request) {
			list := api.AccessList{Caller: "job"}
			if again := asked.Swap(true); again {
				list.Clients = []api.Access{{Client: "job", Grants: []api.TableGrant{{Table: "t", Role: "reader"}}}}
			}
			writeJSON(w, list)
		}}
		if _, err := backup.Create(t.Context(), c.client(), io.Discard, backup.CreateOptions{}); api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestBackupFailsRatherThanLackWhatItWasAskedFor(t *testing.T) {
	confined := api.AccessList{Caller: "job", Clients: []api.Access{{Client: "job", Grants: []api.TableGrant{{Table: "t", Role: "reader"}}}}}
	withoutGrants := api.AccessList{Caller: "job", Clients: []api.Access{{Client: "job"}}}
	for reason, tc := range map[string]struct {
		tables []string
		fault  func(*cluster)
	}{
		"read the grants":                {nil, func(c *cluster) { c.routes["/v1/access"] = refuseWith(api.CodeInternal) }},
		"read the defaults":              {nil, func(c *cluster) { c.routes["/v1/cluster/defaults"] = refuseWith(api.CodeInternal) }},
		"no grant on any existing table": {nil, func(c *cluster) { c.routes["/v1/access"] = answerWith(withoutGrants) }},
		"may not read all tables":        {[]string{api.AllTables}, func(c *cluster) { c.routes["/v1/access"] = answerWith(confined) }},
		"has no table to back up":        {[]string{api.AllTables}, func(c *cluster) { clear(c.holders) }},
		"there is no table t":            {[]string{"t"}, func(c *cluster) { clear(c.holders) }},
		"table t: table-not-found":       {[]string{"t"}, func(c *cluster) { c.routes["/v1/tables/t/export"] = refuseWith(api.CodeTableNotFound) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, map[string]string{"t": "abc"})
			tc.fault(c)

			_, err := backup.Create(t.Context(), c.client(), io.Discard, backup.CreateOptions{Tables: tc.tables})
			wantError(t, err, reason)
		})
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

// A restore of such a backup would let revoked keys in again.
func TestBackupWithoutTheRevocationsIsPartial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		c.routes["/v1/certs/registry"] = answerWith(api.Registry{})
		c.routes["/v1/certs/revoked"] = refuseWith(api.CodeInternal)

		c.backUp(backup.CreateOptions{}, time.Hour, backup.ErrPartial)
	})
}

func TestBackupIsPartialIfNoQuorumConfirmsTheListOfTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "a"})
		c.down = "bc"
		c.routes["/cluster/status"] = func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("consistency") == "linearizable" {
				refuse(w, api.CodeNotReady)
				return
			}
			c.status(w, r)
		}

		f := c.backUp(backup.CreateOptions{}, time.Minute, backup.ErrPartial)
		if len(f.Missing) != 1 || f.Missing[0].Table != backup.TableList {
			t.Errorf("the file calls these missing: %v", f.Missing)
		}
	})
}

// Nodes do not list the tables on which a client has no grant.
func TestTableThatTheClientMayNoLongerSeeStaysInTheChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"hidden": "abc", "t": "abc"})
		chain := backup.Chain{c.backUp(backup.CreateOptions{}, time.Second, nil)}
		synctest.Wait() // A cancelled probe may still be reading the routes.

		delete(c.holders, "hidden")
		own := api.Access{Client: "job", Grants: []api.TableGrant{{Table: "t", Role: "reader"}}}
		c.routes["/v1/access"] = answerWith(api.AccessList{Caller: "job", Clients: []api.Access{own}})
		c.routes["/v1/tables/hidden/export"] = refuseWith(api.CodeForbidden)

		chain = append(chain, c.backUp(backup.CreateOptions{Since: chain}, time.Second, backup.ErrPartial))
		c.expect(chain, map[string]string{"hidden": "123", "t": "123"})
	})
}

func TestGapErrorTellsOfAMissingGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"hidden": "abc", "t": "abc"})
		c.routes["/v1/tables/hidden/export"] = refuseWith(api.CodeForbidden)

		_, err := backup.Create(t.Context(), c.client(), io.Discard, backup.CreateOptions{})
		if gaps, ok := errors.AsType[*backup.GapError](err); !ok || !gaps.LacksGrant {
			t.Errorf("the error is %#v", err)
		}
	})
}

func TestBackupOverwritesNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		path := filepath.Join(t.TempDir(), "backup.gz")
		// Another job takes the name while the table is being read.
		c.routes["/v1/tables/t/export"] = func(w http.ResponseWriter, r *http.Request) {
			os.WriteFile(path, []byte("another backup"), 0o600)
			exportOf(api.Export{ClusterID: api.ClusterID{1}})(w, r)
		}

		_, err := backup.CreateFile(t.Context(), c.client(), path, backup.CreateOptions{})
		content, _ := os.ReadFile(path)
		if !errors.Is(err, fs.ErrExist) || string(content) != "another backup" {
			t.Errorf("the file holds %.20q, and the error is %v", content, err)
		}
	})
}

func TestIncrementalBackupFailsIfItsBaseWasReplacedAfterItsVerification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		path := filepath.Join(t.TempDir(), "base.gz")
		var first, second bytes.Buffer
		_, err := backup.Create(t.Context(), c.client(), &first, backup.CreateOptions{})
		mustSucceed(t, err)
		<-time.After(time.Hour)
		_, err = backup.Create(t.Context(), c.client(), &second, backup.CreateOptions{})
		mustSucceed(t, err)

		mustSucceed(t, os.WriteFile(path, first.Bytes(), 0o600))
		base, err := backup.Open(t.Context(), path)
		mustSucceed(t, err)
		defer base.Close()
		mustSucceed(t, os.WriteFile(path, second.Bytes(), 0o600))

		_, err = backup.Create(t.Context(), c.client(), io.Discard, backup.CreateOptions{Since: backup.Chain{base}})
		wantError(t, err, "the file changed after it was verified")
	})
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// An earlier release would skip that default, and restore the cluster open to every client.
func TestBackupOfAClosedClusterHasAFormatThatEarlierReleasesRefuse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, map[string]string{"t": "abc"})
		c.routes["/v1/cluster/defaults"] = answerWith(api.Defaults{NoAccess: true})

		if f := c.backUp(backup.CreateOptions{}, time.Second, nil); f.Format != 3 {
			t.Errorf("the backup has format %d", f.Format)
		}
	})
}

func TestSettingsAreReadCompletelyOrNotAtAll(t *testing.T) {
	for path, reason := range map[string]string{
		"/v1/access":            "read the grants",
		"/v1/cluster/defaults":  "read the defaults",
		"/v1/certs/registry":    "read the registry",
		"/v1/cluster/revisions": "read the revisions",
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, map[string]string{"t": "abc"})
			c.routes[path] = refuseWith(api.CodeInternal)

			_, err := backup.ReadSettings(t.Context(), c.client())
			wantError(t, err, reason)
		})
	}
}
