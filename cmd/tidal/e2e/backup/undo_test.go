package backup_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// revertWhileAsked runs a revert, and calls meanwhile before it answers the question.
func revertWhileAsked(t *testing.T, c *rig.Cluster, meanwhile func(), args ...string) (code int, messages string) {
	t.Helper()
	cmd := c.Command(t, c.AsAdmin(append([]string{"rows", "revert", "app"}, args...)...)...)
	answer, err1 := cmd.StdinPipe()
	said, err2 := cmd.StderrPipe()
	succeed(t, errors.Join(err1, err2, cmd.Start()))
	var all []string
	for lines := bufio.NewScanner(said); lines.Scan(); {
		all = append(all, lines.Text())
		if strings.Contains(lines.Text(), "Type app to go on") {
			meanwhile()
			_, _ = io.WriteString(answer, "app\n")
		}
	}
	_ = cmd.Wait()
	return cmd.ProcessState.ExitCode(), strings.Join(all, "\n")
}

func TestRevertUndoesAMistakeAndSparesLocksAndUnseenChanges(t *testing.T) {
	t.Parallel()
	c, ctx := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true}), t.Context()
	c.StartAll(t)
	cl := c.ClientOf(t, c.Nodes...)
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "manual")
	c.ExpectOutput(t, 0, `KEEP\n.* 24h`, "tables", "history", "app", "--keep", "1d")
	var leases [3]api.LeaseID
	for i := range leases {
		l, err := cl.GrantLease(ctx, "app", time.Hour)
		succeed(t, err)
		leases[i] = l.ID
	}
	alive, ended, other := leases[0], leases[1], leases[2]
	write := func(ops ...api.Operation) api.Version {
		result, err := cl.Txn(ctx, "app", api.Txn{Then: ops}, client.BatchOptions{})
		succeed(t, err)
		return result.Version
	}
	put := func(key, value string, lease api.LeaseID) api.Operation {
		return api.Operation{Key: key, Value: []byte(value), Lease: lease}
	}
	contender := func(lease api.LeaseID) string { return fmt.Sprintf("a/lock/%x", uint64(lease)) }
	good := write(put("a/changed", "old", 0), put("a/deleted\x1b", "old", 0), put("a/session", "old", alive), put("a/dead", "old", ended),
		put("a/leader", "old", alive), put(contender(alive), "", alive), put("b", "old", 0)).String()
	write(api.Operation{Prefix: "a/", Delete: true})
	write(put("a/changed", "new", 0), put("a/added", "new", 0), put("a/joined", "new", other), put("a/leader", "new", other), put(contender(other), "", other), put("b", "new", 0))
	succeed(t, cl.RevokeLease(ctx, "app", ended))
	c.ExpectOutput(t, 0, "keeps its history for 24h", "tables", "compact", "app", "--yes")

	log := c.ExpectOutput(t, 0, `(?m)^\S+ +\S+ +admin +0 +6 +a/changed$`, "rows", "log", "app", "--prefix", "a/", "--since", "1h")
	then := regexp.MustCompile(`(?m)^` + good + ` +(\S+)`).FindStringSubmatch(log)[1]
	c.ExpectOutput(t, 0, `put +a/changed +old\n.* delete +a/changed +-\n$`, "rows", "log", "app", "a/changed", "--until", "3")
	c.ExpectOutput(t, 0, `"lease": "`+alive.String()+`",\s+"ttl_seconds": 3600`, "rows", "get", "app", "a/session", "--at", good, "--expiry", "-o", "json")
	c.ExpectOutput(t, 0, `ended +old`, "rows", "get", "app", "a/dead", "--at", "2", "--expiry")
	c.ExpectOutput(t, 1, "no row with this key at version", "rows", "show", "app", "a/added", "--at", good)
	c.ExpectOutput(t, 0, `at version \S+, of `+regexp.QuoteMeta(then), "rows", "list", "app", "--count", "--at", then)

	wrong := rig.ScanTable(t, cl, "app", client.ScanOptions{})
	c.ExpectOutput(t, 0, `(?s)put +"a/deleted\\x1b" +\(no row\) +old.*skipped: 5 rows.*3 rows back and deletes 1 row`, "rows", "revert", "app", "--prefix", "a/", "--to", good, "--dry-run")
	for _, key := range []string{"a/changed", "a/session"} {
		wrong[key] = "unseen"
		code, _ := revertWhileAsked(t, c, func() { write(put(key, "unseen", 0)) }, "--prefix", "a/", "--to", good)
		if got := rig.ScanTable(t, cl, "app", client.ScanOptions{}); code != 7 || !maps.Equal(got, wrong) {
			t.Fatalf("after a change of %s the exit code is %d, and the rows are %q", key, code, got)
		}
	}
	if code, _ := revertWhileAsked(t, c, func() { write(put("a/elsewhere", "unseen", 0)) }, "--prefix", "a/", "--to", good); code != 10 {
		t.Fatalf("exit code %d", code)
	}
	want := map[string]string{
		"a/changed": "old", "a/deleted\x1b": "old", "a/session": "old", "a/elsewhere": "unseen", "a/joined": "new", "a/leader": "new", contender(other): "", "b": "new",
	}
	session, err := cl.Lease(ctx, "app", alive)
	if got := rig.ScanTable(t, cl, "app", client.ScanOptions{}); err != nil || !maps.Equal(got, want) || len(session.Keys) != 1 {
		t.Errorf("the rows are %q, and the lease has %q: %v", got, session.Keys, err)
	}
	c.ExpectOutput(t, 0, `(?s)"version": .*"puts": 1,.*"key": "b"`, "rows", "revert", "app", "b", "--to", good, "--yes", "-o", "json")
}

func TestLargeRevertSaysThatItIsNotAtomic(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	cl := c.ClientOf(t, c.Nodes...)
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "1h")
	loaded := loadSmallRows(t, cl, "app", api.MaxChanges+1)
	beforeRevert, err := cl.CurrentVersion(t.Context(), "app")
	succeed(t, err)
	c.ExpectOutput(t, 0, "(?s)not atomic.*reverted 10001 rows", "rows", "revert", "app", "--to", "1", "--yes")

	// The sizes of the parts follow the speed of the commits, so only their number is known: there are several.
	c.ExpectOutput(t, 0, `(?s)admin +0 +[1-9].*admin +0 +[1-9]`, "rows", "log", "app")
	c.ExpectOutput(t, 0, "reverted 10001 rows", "rows", "revert", "app", "--to", fmt.Sprint(beforeRevert.Index), "--yes")
	if !maps.Equal(rig.ScanTable(t, cl, "app", client.ScanOptions{}), loaded) {
		t.Error("the second revert has not undone the first")
	}
}

func TestRevertNamesAChangedRowAndCanLeaveItOut(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	cl := c.ClientOf(t, c.Nodes...)
	c.Admin(t, 0, "tables create app --history 1h")
	c.Admin(t, 0, "rows put app quiet v")
	write := func() {
		_, err := cl.Txn(t.Context(), "app", api.Txn{Then: []api.Operation{{Key: "busy\xff"}}}, client.BatchOptions{})
		succeed(t, err)
	}
	write()
	for want, flag := range map[int]string{7: "--skip-changed=false", 0: "--skip-changed"} {
		code, said := revertWhileAsked(t, c, write, "--to", "1", flag)
		if code != want || !strings.Contains(said, `not reverted: "busy\xff"`) {
			t.Errorf("%s: exit code %d, want %d:\n%s", flag, code, want, said)
		}
	}
	if got := rig.ScanTable(t, cl, "app", client.ScanOptions{}); !maps.Equal(got, map[string]string{"busy\xff": ""}) {
		t.Errorf("the rows are %q", got)
	}
}

func TestRevertToATimeBeforeTheUpgradePointsToVersions(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	n := c.Nodes[0]
	n.Program = filepath.Join(t.TempDir(), "tidal")
	rig.MarkedBinary(t, n.Program, rig.MarkedVersion, "1-3")
	c.StartAll(t)
	c.Admin(t, 0, "tables create app --history 1h")
	c.Admin(t, 0, "rows put app k good")
	n.Kill()
	n.Program = rig.Binary(t)
	c.StartAll(t)
	c.Admin(t, 0, "cluster finalize --yes")
	c.Admin(t, 0, "rows put app k wrong")
	c.Admin(t, 1, "rows revert app --to 1h --yes", "hint: name a version instead of a time")
	c.Admin(t, 0, "rows revert app --to 2 --yes", "reverted 1 row")
}
