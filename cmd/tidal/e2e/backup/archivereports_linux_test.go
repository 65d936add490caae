package backup_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/client"
)

// expectText runs a command, and checks its exit code and its output.
func expectText(t *testing.T, code int, pattern string, cmd *exec.Cmd) {
	t.Helper()
	if out := expectCode(t, code, cmd); !regexp.MustCompile(pattern).MatchString(out) {
		t.Errorf("%s does not print %q:\n%s", cmd, pattern, out)
	}
}

func TestRehearsalListsTablesWithTheirAgesWritesNothingAndEndsAsTheRestore(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site := newArchiveSite(t, c)
	c.ExpectOutput(t, 0, "", "tables", "create", "orders", "--no-history")
	a := site.startArchiver(t)
	c.ExpectOutput(t, 0, "", "rows", "put", "orders", "k", "v")
	written := time.Now().Truncate(time.Millisecond)
	a.stop(t)
	file := filepath.Join(t.TempDir(), "full.gz")
	c.ExpectOutput(t, 0, "", "backup", "create", file)
	c.ExpectOutput(t, 0, "", "rows", "put", "orders", "k", "other")

	for i, from := range []string{site.location, file} {
		name := fmt.Sprint("copy", i)
		restore := func(flags ...string) *exec.Cmd {
			return site.command(t, append(c.AsAdmin("restore", from, "--identity", site.key), flags...)...)
		}
		expectText(t, 7, `(?s)orders +1 +- +20.*holds other data`, restore("--dry-run"))
		expectText(t, 0, name+` +1 `, restore("--dry-run", "--as", name))
		if _, err := c.ClientOf(t, c.Nodes...).Table(t.Context(), name); err == nil {
			t.Error("the rehearsal has created the table")
		}
		out, err := restore("--as", name, "-o", "json").Output()
		var report struct {
			Tables []struct {
				Rows int
				AsOf time.Time `json:"as_of"`
			}
		}
		succeed(t, errors.Join(err, json.Unmarshal(out, &report)))
		if table := report.Tables[0]; table.Rows != 1 || table.AsOf.Before(written) || table.AsOf.After(time.Now()) {
			t.Errorf("%s", out)
		}
	}
}

func TestStatusFailsForTheNewestRunAndVerifyForAny(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site := newArchiveSite(t, c)
	c.ExpectOutput(t, 0, "", "tables", "create", "orders", "--no-history")
	deleteBases := func() {
		objects := map[string][]byte{}
		readObjects(t, site.store(t), "", objects)
		for name := range objects {
			if strings.Contains(name, "/base-") {
				site.replace(t, name, nil)
			}
		}
	}
	site.startArchiver(t).stop(t)
	deleteBases()
	expectText(t, 10, "newest run is damaged: .*base-000001", site.command(t, "status", site.location))

	formerKey, formerRecipient := site.key, site.recipient
	site.key += ".new"
	out, err := c.Command(t, "backup", "keygen", site.key).Output()
	succeed(t, err)
	site.recipient = strings.TrimSpace(string(out))
	site.startArchiver(t).stop(t)
	expectText(t, 10, "earlier run cannot be restored: .*base-000001", site.command(t, "status", site.location))
	expectCode(t, 0, site.command(t, "status", site.location, "--newest"))
	expectText(t, 10, "more than 1ms: the archiver was stopped", site.command(t, "status", site.location, "--max-age", "1ms"))
	expectText(t, 3, "(?s) closed .*begins with "+formerRecipient[:16], site.command(t, "verify", site.location, "--identity", site.key))
	expectText(t, 3, "is damaged", site.command(t, "verify", site.location, "--identity", site.key, "--identity", formerKey))
	expectCode(t, 0, site.command(t, "verify", site.location, "--identity", site.key, "--newest"))
}

func TestArchiveOfTheReleaseBeforeIsContinuedAndStaysReadableForIt(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site, cl := newArchiveSite(t, c), c.ClientOf(t, c.Nodes...)
	c.ExpectOutput(t, 0, "", "tables", "create", "plain", "--no-history")
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "1h")
	site.program = rig.Foreign(t, "tidal-0.8.0")
	old := site.startArchiver(t)
	c.ExpectOutput(t, 0, "", "rows", "put", "app", "k", "old")
	moment := time.Now().Format(time.RFC3339Nano)
	c.ExpectOutput(t, 0, "", "rows", "put", "plain", "k", "old")
	old.stop(t)
	site.program = ""

	a := site.startArchiver(t)
	c.ExpectOutput(t, 0, "", "rows", "put", "plain", "k", "new")
	a.stop(t)
	expectCode(t, 0, site.command(t, "verify", site.location, "--identity", site.key))
	site.restoreReport(t, "--table", "app", "--as", "then", "--to", moment)
	site.restoreReport(t, "--table", "plain", "--as", "end")
	for table, want := range map[string]string{"then": "old", "end": "new"} {
		if row, err := cl.Get(t.Context(), table, "k", client.ReadOptions{}); string(row.Value) != want {
			t.Errorf("table %s has %q: %v", table, row.Value, err)
		}
	}
	site.program = rig.Foreign(t, "tidal-0.8.0")
	expectCode(t, 0, site.command(t, "status", site.location, "--max-age", "1h"))
	site.restoreReport(t, "--table", "plain", "--as", "by-old-release")
}

func TestRehearsalForeseesAMissingRoleAReadOnlyTableAndAPartialBackup(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	for _, table := range []string{"orders", "frozen", "closed"} {
		c.ExpectOutput(t, 0, "", "tables", "create", table, "--no-history")
	}
	c.ExpectOutput(t, 0, "", "rows", "put", "orders", "k", "v")
	c.ExpectOutput(t, 0, "", "tables", "read-only", "frozen", "on")
	succeed(t, c.ClientOf(t, c.Nodes...).BeginLoad(t.Context(), "closed"))
	file := filepath.Join(t.TempDir(), "partial.gz")
	c.ExpectOutput(t, 10, "", "backup", "create", file)
	c.ExpectOutput(t, 10, "orders", "backup", "restore", file, "--dry-run")
	c.ExpectOutput(t, 7, "", "backup", "restore", file, "--dry-run", "--table", "orders", "--as", "frozen")
	c.NewClient(t, "job")
	asJob := append(harness.Certs(c.Certs()).Client("job").Flags(), "--endpoint", c.Scheme()+c.Nodes[0].Listen)
	c.Exits(t, 5, append([]string{"backup", "restore", file, "--dry-run"}, asJob...), "role admin")
}

func TestVanishedRunFailsTheStatusUntilThePrintedCommandAcknowledgesIt(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site := newArchiveSite(t, c)
	site.startArchiver(t).stop(t)
	firstRun := map[string][]byte{}
	readObjects(t, site.store(t), "", firstRun)
	site.startArchiver(t, "--keep=14d").stop(t)
	for name := range firstRun {
		site.replace(t, name, nil)
	}
	out := expectCode(t, 10, site.command(t, "status", site.location))
	hint := regexp.MustCompile("(?s)warning: run .* has vanished.*`tidal backup (.*)`").FindStringSubmatch(out)
	if hint == nil {
		t.Fatal(out)
	}
	expectText(t, 10, "nobody has acknowledged", site.command(t, "verify", site.location, "--identity", site.key))
	expectText(t, 0, "acknowledged: run", site.command(t, strings.Fields(hint[1])...))
	out = expectCode(t, 0, site.command(t, "status", site.location))
	if strings.Contains(out, "warning") {
		t.Error(out)
	}
}
