package backup_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

// smallRow returns a row of 44 bytes, whose value compresses to a half.
func smallRow(n int) api.Change {
	key := fmt.Sprintf("row/%08d", n)
	sum := sha256.Sum256([]byte(key))
	return api.Change{Key: key, Value: fmt.Appendf(nil, "%x", sum[:16])}
}

// loadSmallRows fills a table and returns its rows.
func loadSmallRows(t *testing.T, cl *client.Client, table string, count int) map[string]string {
	t.Helper()
	rows := make(map[string]string, count)
	var batch []api.Change
	for n := range count {
		row := smallRow(n)
		rows[row.Key] = string(row.Value)
		batch = append(batch, row)
		if len(batch) == api.MaxChanges || n == count-1 {
			if _, err := cl.Batch(t.Context(), table, batch, client.BatchOptions{}); err != nil {
				t.Fatal(err)
			}
			batch = nil
		}
	}
	return rows
}

// churnRows changes, deletes and adds rows all over a table of count small rows.
func churnRows(count int) func(int) api.Change {
	return func(n int) api.Change {
		return api.Change{Key: smallRow(rand.IntN(count + count/10)).Key, Value: fmt.Append(nil, n), Delete: n%5 == 0}
	}
}

// expectMoment compares a table with the loaded rows after the writes up to a position.
func expectMoment(t *testing.T, got, loaded map[string]string, writes []rig.LedgerEntry, at api.Position) {
	t.Helper()
	want, later := maps.Clone(loaded), 0
	for _, w := range writes {
		switch {
		case w.Index == 0:
			t.Fatalf("a write of row %s failed", w.Key)
		case w.Index > at.Index:
			later++
		case w.Delete:
			delete(want, w.Key)
		default:
			want[w.Key] = string(w.Value)
		}
	}
	if !maps.Equal(got, want) {
		t.Fatalf("the %d restored rows differ from the %d rows at %s", len(got), len(want), at)
	}
	t.Logf("all %d rows equal the table at %s, with %d writes before and %d after", len(got), at, len(writes)-later, later)
}

// This test takes a full and an incremental backup under writers, destroys all disks, and
// restores both moments.
func TestFullAndIncrementalBackupsRestoreTheirMoments(t *testing.T) {
	t.Parallel()
	const count = 5000
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	table, cl := c.CreateTables(t, 2)[0], c.ClientOf(t, c.Nodes...)
	loaded := loadSmallRows(t, cl, table, count)
	file := filepath.Join(c.Dir, "full.gz")
	var full, incremental backup.Contents

	stop := rig.StartLedger(t.Context(), cl, table, churnRows(count))
	rig.StartDecoding(t, c.Command(t, c.AsAdmin("backup", "create", file, "--rate", "1MiB", "-o", "json")...), &full)()
	piped, err := c.Command(t, c.AsAdmin("backup", "create", "-", "--since", file)...).Output()
	writes := stop()
	if err != nil {
		t.Fatal(err)
	}
	list := c.Command(t, "backup", "list", "-", "-o", "json")
	list.Stdin = bytes.NewReader(piped)
	rig.StartDecoding(t, list, &incremental)()

	c.DestroyDisks(t, c.Nodes...)
	c.StartAll(t)
	restore := []string{"backup", "restore", file}
	for _, step := range []struct {
		args  []string
		stdin []byte
		code  int
		want  string
	}{
		{slices.Concat(restore, []string{"-"}), piped[:len(piped)-1], 3, "truncated"},
		{slices.Concat(restore, []string{"--replicas", "4"}), nil, 1, "need 4 nodes"},
		{slices.Concat(restore, []string{"--as", "x"}), nil, 2, "--as renames one table"},
		{slices.Concat(restore, []string{"--table", "x"}), nil, 1, "has no table x"},
		{[]string{"tables", "show", table}, nil, 1, "there is no table"},
		{[]string{"backup", "create", file}, nil, 7, "already exists"},
		{slices.Concat(restore, []string{"-"}), piped, 0, "restored 2 tables"},
		{slices.Concat(restore, []string{"--table", table, "--as", "earlier"}), nil, 0, "restored 1 table"},
		{slices.Concat(restore, []string{"--table", "t1", "--as", "earlier"}), nil, 7, "nothing was written"},
	} {
		cmd := c.Command(t, c.AsAdmin(step.args...)...)
		cmd.Stdin = bytes.NewReader(step.stdin)
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != step.code || !strings.Contains(string(out), step.want) {
			t.Fatalf("%v: %v, want exit code %d with %q:\n%s", step.args, err, step.code, step.want, out)
		}
	}
	expectMoment(t, rig.ScanTable(t, cl, "earlier", client.ScanOptions{}), loaded, writes, full.Tables[0].Position)
	expectMoment(t, rig.ScanTable(t, cl, table, client.ScanOptions{}), loaded, writes, incremental.Tables[0].Position)
}
