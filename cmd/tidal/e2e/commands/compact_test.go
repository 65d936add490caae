package commands_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

func TestCompactAsksFirstAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create app --no-history")
	c.Admin(t, 1, "tables compact app --yes", "has no history", "needs no compaction")
	c.Admin(t, 0, "tables history app 1h")
	for range 3 {
		c.Admin(t, 0, "rows put app k v")
	}
	c.Admin(t, 7, "tables compact app", "before version 2-4", "nothing was done")
	c.Admin(t, 1, "tables compact app --to 2-9 --yes", "in the future")
	c.Admin(t, 1, "tables compact app --to 3-2 --yes", "is not of table app")
	c.Admin(t, 2, "tables compact app --to 0-0 --yes", "is not a moment")
	c.Admin(t, 0, "tables compact app --to 2-4 --to 2-3 --yes", "compacted to version 2-3", "--to is given more than once")
	c.Admin(t, 0, "rows list app --at 2-3")
	c.Admin(t, 0, "tables compact app --yes", "compacted to version 2-4")
	c.Admin(t, 0, "tables compact app --to 2-3 --yes -o json", `"version": "2-4"`)
	c.Admin(t, 1, "rows list app --at 2-3", "compacted")
	c.Admin(t, 0, "tables show app", "SIZE")
}

func TestDeleteByPrefixSaysWhenItNeedsSeveralRequests(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	load := func(table, prefix string, rows int) {
		var lines []byte
		for i := range rows {
			lines = api.AppendChange(lines, &api.Change{Key: prefix + strconv.Itoa(i)})
		}
		file := filepath.Join(c.Dir, "rows.ndjson")
		if err := os.WriteFile(file, lines, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Admin(t, 0, "rows load --batch 10000 "+table+" "+file)
	}
	c.Admin(t, 0, "tables create plain --no-history")
	load("plain", "a/", 2)
	load("plain", "b/", api.MaxChanges+1)
	if out := c.Admin(t, 0, "rows remove plain --prefix a/ --yes", "deleted 2 rows"); strings.Contains(out, "atomic") {
		t.Errorf("one request suffices, and the command says %q", out)
	}
	c.Admin(t, 1, "rows remove plain --prefix b/ --idempotency-key once", "without --idempotency-key")
	c.Admin(t, 0, "rows remove plain --prefix b/ --yes", "not atomic", " rows deleted so far", "deleted 10001 rows")

	c.Admin(t, 0, "tables create app --history 1h")
	load("app", "a/\xff", 50_001)
	load("app", "b/", 1)
	if out := c.Admin(t, 0, "rows remove app --prefix a/", "deleted 50001 rows"); strings.Contains(out, "atomic") {
		t.Errorf("one range delete suffices, and the command says %q", out)
	}
	c.Admin(t, 0, "rows list app --keys-only", "KEY\nb/0\n")
}
