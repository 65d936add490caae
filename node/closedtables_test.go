package node_test

import (
	"context"
	"errors"
	"testing"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

func TestAbandonedRestoreStaysClosedThroughARecoveryAndContinues(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	ctx := t.Context()
	d.create("existing", 0)
	oneRow := func(yield func(api.Change, error) bool) { yield(api.Change{Key: "k", Value: []byte("v")}, nil) }
	all := backup.Restoration{ID: "monday", Sources: []backup.Source{
		{Name: "new", Rows: oneRow},
		{Name: "existing", Rows: oneRow, Replicas: 1},
		{Name: "empty", Rows: func(func(api.Change, error) bool) {}, History: "1h", Revision: 1, ReadOnly: true},
	}}
	restore := func(ctx context.Context, progress backup.Progress) error {
		_, _, err := backup.Restore(ctx, d.cl, all, progress, func(context.Context) error { return nil })
		return err
	}
	interrupted, interrupt := context.WithCancel(ctx)
	defer interrupt()
	if err := restore(interrupted, func(string, int64) { interrupt() }); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	d.recoverAlone()
	for _, s := range all.Sources {
		d.awaitState(s.Name, api.TableClosed)
		if _, err := d.cl.PageAt(ctx, d.url("a"), s.Name, client.ScanOptions{Local: true}); api.CodeOf(err) != api.CodeNotReady {
			t.Errorf("a local read of table %s: %v", s.Name, err)
		}
	}
	d.check(restore(ctx, nil))
	d.check(restore(ctx, nil))
	if table, err := d.cl.Table(ctx, "existing"); err != nil || *table.WantedReplicas != 1 {
		t.Errorf("the existing table lacks its replica count: %v", err)
	}

	d.put("new", "k", "changed")
	if err := restore(ctx, nil); !errors.Is(err, backup.ErrOccupied) {
		t.Errorf("a finished restore does not notice the change: %v", err)
	}
	all.Continue = true
	d.check(restore(ctx, nil))
	d.expect("new", map[string]string{"k": "changed"})
}

func TestReplicaThatLacksRestoredRowsRefusesLocalReads(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	d.create("t", 0)
	d.check(d.cl.SetRestoreMark(t.Context(), "t", api.RestoreMark{ID: "monday", Index: 1000}))
	if _, err := d.cl.PageAt(t.Context(), d.url("a"), "t", client.ScanOptions{Local: true}); api.CodeOf(err) != api.CodeNotReady {
		t.Errorf("got %v", err)
	}
}
