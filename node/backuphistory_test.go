package node_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

// historySource returns a history table of two batches, with more leases than one request or one relayed part takes.
func historySource() backup.Source {
	s := backup.Source{Name: "h", Replicas: 1, History: "1h", Revision: 70}
	for i := range api.MaxChanges + 1 {
		s.Leases = append(s.Leases, api.LeaseTerm{ID: api.LeaseID(i + 1), TTL: 3600})
	}
	s.Leases = append(s.Leases, api.LeaseTerm{ID: 1 << 63, TTL: 600}) // negative in etcd's API
	s.Rows = func(yield func(api.Change, error) bool) {
		_ = yield(api.Change{Key: "a", Value: []byte(strings.Repeat("\x01", api.MaxHistoryValue)), Head: &api.RowHead{Created: 2, Modified: 9, Writes: 3}}, nil) &&
			yield(api.Change{Key: "\xfe", Value: []byte("v"), Head: &api.RowHead{Created: 60, Modified: 60, Writes: 1, Lease: 1 << 63}}, nil) &&
			yield(api.Change{Key: "\xff", Value: []byte("w"), Head: &api.RowHead{Created: 5, Modified: 5, Writes: 1}}, nil)
	}
	return s
}

// describeRows returns the keys, sizes and heads of rows.
func describeRows(rows backup.Rows) (all []string) {
	for row, err := range rows {
		all = append(all, fmt.Sprintf("%q %d %v %v", row.Key, len(row.Value), row.Head, err))
	}
	return all
}

func TestInterruptedRestoreOfHistoryTableStaysClosedAndContinues(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d, ctx := newDataset(t, "a", "b"), t.Context()
	source, interrupted := historySource(), errors.New("interrupted")
	restore := func(s backup.Source) (backup.Restored, error) {
		results, err := restoreSources(ctx, d.cl, []backup.Source{s}, nil)
		return append(results, backup.Restored{})[0], err
	}
	broken := source
	broken.Rows = func(yield func(api.Change, error) bool) {
		for row := range source.Rows {
			_ = yield(row, nil) && yield(api.Change{}, interrupted)
			return
		}
	}
	if _, err := restore(broken); !errors.Is(err, interrupted) {
		t.Fatal(err)
	}
	for _, id := range []string{"a", "b"} {
		if _, err := d.cl.PageAt(ctx, d.url(id), "h", client.ScanOptions{}); api.CodeOf(err) != api.CodeNotReady {
			t.Errorf("a scan of the partial table at node %s: %v", id, err)
		}
		if _, err := d.cl.ExportWith(ctx, d.url(id), "h", client.ExportOptions{}); err == nil {
			t.Errorf("node %s exports the partial table as if it were whole", id)
		}
	}
	d.awaitState("h", api.TableClosed)
	other := source
	other.Leases = source.Leases[1:]
	if _, err := restore(other); !errors.Is(err, backup.ErrOccupied) {
		t.Errorf("another backup into the partial table: %v", err)
	}
	source.Time = time.Now().Add(-25 * time.Minute)
	const aged, minute = 4_000_000_070, 120_000_000
	opened, err := restore(source)
	if err != nil || opened.Written != 2 || opened.Present != 1 || opened.Revision < aged || opened.Revision > aged+minute {
		t.Fatalf("got %+v, %v", opened, err)
	}

	for _, id := range []string{"a", "b"} { // one of them relays
		e, exportErr := d.cl.ExportWith(ctx, d.url(id), "h", client.ExportOptions{Revisions: true, Rate: 1 << 30})
		d.check(exportErr)
		if got, want := describeRows(e.Rows), describeRows(source.Rows); !slices.Equal(got, want) || !slices.Equal(e.Terms, source.Leases) || e.Revision != opened.Revision {
			t.Errorf("node %s exports %q with %d leases at revision %d, want %q", id, got, len(e.Terms), e.Revision, want)
		}
		e.Close()
	}
	page, err := d.cl.Page(ctx, "h", client.ScanOptions{After: "a", Limit: 1})
	d.check(err)
	if page.Rows[0].Key != "\xfe" || page.Next != "\xfe" {
		t.Errorf("a scan of keys that are not UTF-8: %+v", page)
	}
	d.create("plain", 1)
	for table, want := range map[string]api.Code{"h": "", "plain": api.CodeBadRequest} {
		_, put := d.cl.Put(ctx, table, "\xfd", nil, client.WriteOptions{})
		_, batch := d.cl.Batch(ctx, table, []api.Change{{Key: "\xfd"}}, client.BatchOptions{})
		if api.CodeOf(put) != want || api.CodeOf(batch) != want {
			t.Errorf("a key that is not UTF-8 in table %s: %v and %v", table, put, batch)
		}
	}
}

func TestRestoreConfinesClientsAndUndoesNoRevocation(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	_, err := d.cl.RevokeGrants(ctx, "revoked", api.AccessRevocation{All: true})
	d.check(err)
	grants := []api.TableGrant{{Table: "x", Role: "writer"}}
	access := []api.Access{{Client: "app", Grants: grants, Etcd: "x"}, {Client: "local", Grants: grants}, {Client: "revoked", Grants: grants}}
	rows := func(yield func(api.Change, error) bool) { yield(api.Change{Key: "k"}, nil) }
	// The client local restores a table that its own grants exclude.
	restoration := backup.Restoration{Sources: []backup.Source{{Name: "t", Rows: rows}}, Access: access}
	_, result, err := backup.Restore(ctx, d.cl, restoration, nil, noFirstStep)
	d.check(err)
	list, err := d.cl.Access(ctx)
	d.check(err)
	access[2].Grants = []api.TableGrant{}
	if !reflect.DeepEqual(list.Clients, access) || !slices.Equal(result.Kept, []string{"revoked"}) {
		t.Errorf("got %+v and %+v", list.Clients, result)
	}
	d.create("x", 1)
	limited, cancel := context.WithTimeout(ctx, 15*time.Second) // below the wait for a table that is down
	defer cancel()
	contents, err := backup.Create(limited, d.cl, new(strings.Builder), backup.CreateOptions{})
	if !errors.Is(err, backup.ErrPartial) || len(contents.Missing) != 1 || !strings.Contains(contents.Missing[0].Reason, "no grant on table t") {
		t.Errorf("the backup of a confined admin: %+v, %v", contents.Missing, err)
	}
}

func TestBackupHasTheLowestFormatThatHoldsIt(t *testing.T) {
	t.Parallel()
	d, ctx := newDataset(t, "a"), t.Context()
	format := func(want int, exclude ...string) {
		t.Helper()
		contents, err := backup.Create(ctx, d.cl, new(strings.Builder), backup.CreateOptions{Exclude: exclude})
		d.check(err)
		if contents.Format != want {
			t.Errorf("format %d, want %d", contents.Format, want)
		}
	}
	d.create("t", 1)
	d.create("u", 1)
	before := d.put("t", "k", "v")
	format(3)
	d.openAccess()
	format(1)
	_, err := d.cl.SetHistory(ctx, "t", api.HistoryManual)
	d.check(err)
	d.put("t", "l", "v")
	format(2)
	format(1, "t")
	_, source := d.backUp(backup.CreateOptions{Tables: []string{"t"}})
	if got, want := describeRows(source.Rows)[0], fmt.Sprintf(`"k" 1 &{%d %[1]d 1 0000000000000000} <nil>`, before.Index); got != want {
		t.Errorf("a row from before the history: %s, want %s", got, want)
	}
	_, err = d.cl.RevokeGrants(ctx, "app", api.AccessRevocation{All: true})
	d.check(err)
	format(2, "t")
	_, err = d.cl.SetReadOnly(ctx, "u", true)
	d.check(err)
	format(3)
	format(2, "u")
}
