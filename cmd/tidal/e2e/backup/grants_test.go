package backup_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestBackupFailsIfGrantsHideTablesThatItShouldHave(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.NewClient(t, "job")
	asJob := append(harness.Certs(c.Certs()).Client("job").Flags(), "--endpoint", c.Scheme()+c.Nodes[0].Listen)
	create := func(code int, says string, flags ...string) (path, out string) {
		t.Helper()
		path = filepath.Join(t.TempDir(), "b.gz")
		out = c.Exits(t, code, slices.Concat([]string{"backup", "create", path}, flags, asJob), says)
		left, err := os.ReadDir(filepath.Dir(path))
		succeed(t, err)
		if code != 0 && code != 10 && len(left) > 0 {
			t.Errorf("a failed backup has left %v", left)
		}
		return path, out
	}
	create(5, "no grant on any existing table")
	c.Admin(t, 0, "access grant job=reader --table *")
	create(0, "0 tables")
	create(7, "no table to back up", "--table=*")
	create(2, "excludes other names", "--table=*", "--table=own")

	c.Admin(t, 0, "tables create own")
	c.Admin(t, 0, "tables create other --history 1h")
	c.Admin(t, 0, "rows put other k kept")
	create(0, "1 table", "--table=*", "--exclude=own")
	full, out := create(0, "2 tables", "--table=*")
	if strings.Contains(out, "warning") {
		t.Errorf("a client with all tables is warned:\n%s", out)
	}

	c.Admin(t, 0, "access grant job=reader --table absent")
	create(5, "no grant on any existing table")
	c.Admin(t, 0, "access grant job=reader --table own")
	create(0, "1 table", "--table=own")
	create(5, "may not read all tables")
	create(5, "may not read all tables", "--table=*")
	create(10, "hint: `tidal access grant`", "--since", full, "--table=own", "--table=other")
	next, _ := create(0, "from an earlier backup: table other", "--since", full, "--table=own")
	c.ExpectOutput(t, 0, "", "backup", "restore", full, next, "--table=other", "--as=copy")
	c.Admin(t, 0, "rows get copy k", "kept")
}
