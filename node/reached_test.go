package node_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
	"tidal/node/recovery"
)

func (d dataset) createHistory(table string) {
	d.t.Helper()
	_, _, err := d.cl.PutTable(d.t.Context(), table, api.TableSettings{History: "1h"})
	d.check(err)
}

func (d dataset) awaitState(table string, want api.TableState) {
	d.t.Helper()
	d.await("table "+table+" to be "+string(want), func() (bool, string) {
		status, err := d.cl.Window(d.t.Context(), d.url("a"), api.TableQuery{Limit: 10})
		found := slices.ContainsFunc(status.Tables, func(t api.Table) bool { return t.Name == table && t.State == want })
		return found, fmt.Sprint(status.Tables, err)
	})
}

// recoverAlone makes a new cluster of the disk of node a, the only one.
func (d dataset) recoverAlone() {
	d.t.Helper()
	d.kill("a")
	p := d.plan("a")
	_, err := p.Execute(d.t.Context(), recovery.Options{})
	p.Close()
	d.check(err)
	d.start("a")
	d.ready("a")
}

// copyTo restores a backup of the whole cluster into another.
func (d dataset) copyTo(other dataset) {
	d.t.Helper()
	var out bytes.Buffer
	ctx := d.t.Context()
	_, err := backup.Create(ctx, d.cl, &out, backup.CreateOptions{})
	d.check(err)
	f, err := backup.OpenStream(ctx, "backup", &out)
	d.check(err)
	defer f.Close()
	sources, err := backup.Chain{f}.Sources(nil)
	d.check(err)
	all := backup.Restoration{Sources: sources}
	if f.Marks != nil {
		all.Reached, all.Defaults = f.Marks.Reached, f.Marks.Defaults
	}
	_, _, err = backup.Restore(ctx, other.cl, all, nil, func(context.Context) error { return nil })
	d.check(err)
}

func TestRevisionsOfANameNeverGoBack(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	d.createHistory("h")
	last := d.put("h", "k", "v").Index
	_, source := d.backUp(backup.CreateOptions{})
	drop := func() { d.check(d.cl.DropTable(ctx, "h")) }
	create := func() { d.createHistory("h") }
	restore := func() {
		_, err := restoreSources(ctx, d.cl, []backup.Source{source}, nil)
		d.check(err)
	}
	wrongClock := func() { source.Time = time.Now().Add(time.Hour) }
	plain := func() { d.create("h", 1) }
	late := func() {
		_, err := d.cl.SetHistory(ctx, "h", "1h")
		d.check(err)
	}
	tell := func() {
		last += 50_000_000_000
		d.check(d.cl.Reach(ctx, []api.Reached{{Table: "h", Revision: int64(last)}}))
	}
	move := func() {
		fresh := newDataset(t, "a")
		d.copyTo(fresh)
		d = fresh
	}
	for _, c := range []struct {
		name  string
		steps []func()
	}{
		{"a drop", []func(){drop, create}},
		{"a recovery", []func(){d.recoverAlone}},
		{"a recovery and a restore", []func(){drop, restore}},
		{"a second restore", []func(){drop, restore}},
		{"a restore of a backup from the future", []func(){drop, wrongClock, restore}},
		{"a recovery while the table was dropped", []func(){drop, d.recoverAlone, create}},
		{"the operator has told a higher token", []func(){tell}},
		{"a new cluster from a backup without the table", []func(){drop, move, create}},
		{"a new cluster from a backup with a plain table", []func(){drop, plain, move, late}},
	} {
		for _, step := range c.steps {
			step()
		}
		next := d.put("h", "k", "v").Index
		if next <= last {
			t.Errorf("after %s, revision %d follows %d", c.name, next, last)
		}
		last = max(last, next)
	}
}

func TestRestoreSparesTheHistoryOfOtherTables(t *testing.T) {
	t.Parallel()
	d, other := newDataset(t, "a"), newDataset(t, "a")
	d.createHistory("h")
	d.check(d.cl.DropTable(t.Context(), "h"))
	d.create("restored", 1)
	other.createHistory("h")
	before := other.put("h", "k", "v")
	d.copyTo(other)
	if after := other.put("h", "k", "v"); after.Index != before.Index+1 {
		t.Errorf("revision %d follows %d", after.Index, before.Index)
	}
}

func TestTableStaysReadOnlyThroughRecoveryAndRestore(t *testing.T) {
	t.Parallel()
	d, fresh, ctx := newDataset(t, "a"), newDataset(t, "a"), t.Context()
	d.create("plain", 1)
	d.createHistory("h")
	tables := []string{"h", "plain"}
	for _, table := range tables {
		d.put(table, "k", "v")
		_, err := d.cl.SetReadOnly(ctx, table, true)
		d.check(err)
	}
	d.recoverAlone()
	d.copyTo(fresh)
	for name, c := range map[string]dataset{"recovered": d, "restored": fresh} {
		for _, table := range tables {
			if _, err := c.cl.Put(ctx, table, "k", nil, client.WriteOptions{}); api.CodeOf(err) != api.CodeConflict {
				t.Errorf("a put to the %s table %s: %v", name, table, err)
			}
			c.expect(table, map[string]string{"k": "v"})
			_, err := c.cl.SetReadOnly(ctx, table, false)
			c.check(err)
			c.put(table, "k", "writable")
		}
	}
}

func TestRestoreContinuesAfterRowsOfACompleteTableHaveExpired(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	source := historySource()
	_, err := restoreSources(ctx, d.cl, []backup.Source{source}, nil)
	d.check(err)
	d.check(d.cl.RevokeLease(ctx, "h", 1<<63))
	later := backup.Source{Name: "later", Rows: func(yield func(api.Change, error) bool) { yield(api.Change{Key: "k", Value: []byte("v")}, nil) }}
	_, err = restoreSources(ctx, d.cl, []backup.Source{source, later}, nil)
	d.check(err)
	d.expect("later", map[string]string{"k": "v"})
	if _, err = d.cl.Get(ctx, "h", "\xfe", client.ReadOptions{}); api.CodeOf(err) != api.CodeRowNotFound {
		t.Errorf("the expired row: %v", err)
	}
}

// Releases 0.2.0 and 0.3.0 ask for a rate, with Go's user agent and without compression.
func TestBackupJobThatIsTooOldIsRefusedAndOtherExportsAreNot(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.web = &http.Client{Transport: &http.Transport{DisableCompression: true, DisableKeepAlives: true}}
	d.create("plain", 1)
	expect := func(path string, want int, says string) {
		t.Helper()
		status, body, _ := d.do(http.MethodGet, "a", "/v1/tables/"+path, nil)
		if status != want || !strings.Contains(string(body), says) {
			t.Errorf("%s: %d %.200q", path, status, body)
		}
	}
	expect("plain/export?rate=33554432", http.StatusConflict, "upgrade it to 0.8.0")
	expect("plain/export?rate=33554432&revisions=true", http.StatusConflict, "upgrade it to 0.8.0")
	expect("plain/export", http.StatusOK, "")
	expect("plain/export?rate=33554432&revisions=false", http.StatusOK, "")

	d.web = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}} // as any other program in Go
	expect("plain/export?rate=33554432", http.StatusOK, "")
}
