package node_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
	"tidal/node/recovery"
)

// plan reads the disks of stopped nodes.
func (d dataset) plan(ids ...string) *recovery.Plan {
	d.t.Helper()
	var dirs []string
	for _, id := range ids {
		dirs = append(dirs, filepath.Join(d.dir, id))
	}
	p, err := recovery.NewPlan(d.t.Context(), dirs, api.Levels{Min: 1, Max: 1 << 10})
	d.check(err)
	return p
}

func TestRecoverTakesNewestCopies(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	d.create("shared", 0)
	stale := d.create("alone", 1).Owner
	others := slices.DeleteFunc([]string{"a", "b", "c"}, func(id string) bool { return id == stale })
	d.put("alone", "k", "only here")
	d.put("shared", "k", "old")
	revoked := api.Revocation{Serial: strings.Repeat("ab", 16), By: "ann"}
	d.check(d.cl.Revoke(t.Context(), revoked))
	_, _, _ = d.do("GET", stale, "/cluster/status?consistency=linearizable", nil) // it has applied the revocation
	d.kill(stale)
	d.put("shared", "k", "new")

	d.check(recovery.ConfirmRedundant(t.Context(), d.cl, others[0]))
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if recovery.ConfirmRedundant(ctx, d.cl, stale) == nil {
		t.Error("the disk with the only copy of a table counts as redundant")
	}
	d.kill(others[0])
	d.kill(others[1])

	p := d.plan(others[0])
	p.Close()
	if lost := p.Tables[0]; lost.Copy != nil || !slices.Equal(lost.Holders, []string{stale}) {
		t.Errorf("a table without a surviving copy: %+v", lost)
	}
	p = d.plan(stale, others[0])
	if p.Tables[0].Copy.Node != stale || p.Tables[1].Copy.Node != others[0] || !slices.Equal(p.Absent, others[1:]) {
		t.Errorf("copies %+v and %+v, absent %v", p.Tables[0].Copy, p.Tables[1].Copy, p.Absent)
	}
	result, err := p.Execute(t.Context(), recovery.Options{})
	p.Close()
	d.check(err)
	if !wire.RecoveredFrom(result.ClusterID, p.ClusterID) {
		t.Errorf("id %s does not show its predecessor %s", result.ClusterID, p.ClusterID)
	}
	d.start(stale)
	d.ready(stale)
	d.expect("alone", map[string]string{"k": "only here"})
	d.expect("shared", map[string]string{"k": "new"})
	if got, err := d.cl.Revoked(t.Context()); !slices.Equal(got, []api.Revocation{revoked}) {
		t.Errorf("revoked certificates: %v, %v", got, err)
	}
}

func TestRecoverRaisesTheFeatureLevelThatARestoreNeeds(t *testing.T) {
	t.Parallel()
	d := dataset{testCluster: newTestCluster(t, "a")}
	d.options = func(o *node.Options) { o.Levels = api.Levels{Min: 1, Max: 3} }
	d.start("a")
	d.ready("a")
	d.kill("a")
	p := d.plan("a")
	if !p.RaisesLevel() {
		t.Error("the plan does not announce the new level")
	}

	_, err := p.Execute(t.Context(), recovery.Options{})
	p.Close()
	d.check(err)

	d.options = func(o *node.Options) { o.Levels = api.Levels{Min: backup.RestoreLevel, Max: backup.RestoreLevel} }
	d.start("a")
	d.ready("a")
}

func TestRecoverAfterInterruptions(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	for _, name := range []string{"t", "u"} {
		d.create(name, 0)
		d.put(name, "k", "v")
	}
	d.kill("a")
	dir := filepath.Join(d.dir, "a")
	user := os.Geteuid()
	if os.Chown(filepath.Join(dir, "db"), user+1, -1) == nil { // root recovers for the node's user
		user++
	}

	old := d.plan("a")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	_, err := old.Execute(ctx, recovery.Options{Progress: func(string, int64) { interrupt() }})
	old.Close()
	if err == nil || recovery.Interrupted(dir) {
		t.Fatalf("an interrupted build: %v", err)
	}
	p := d.plan("a")
	result, err := p.Execute(t.Context(), recovery.Options{})
	p.Close()
	d.check(err)
	if info, _ := os.Stat(filepath.Join(dir, "db", "SYNCED")); int(info.Sys().(*syscall.Stat_t).Uid) != user {
		t.Errorf("the new database does not belong to user %d", user)
	}
	kept := d.plan(filepath.Join("a", filepath.Base(result.Kept)))
	kept.Close()
	if kept.ClusterID != old.ClusterID || kept.Tables[1].Copy.Rows != 1 {
		t.Errorf("the kept database: %+v", kept)
	}

	// The state between the two renames.
	work := filepath.Join(dir, "recovering")
	d.check(os.Mkdir(work, 0o700))
	d.check(os.WriteFile(filepath.Join(work, "LOCK.tidal"), nil, 0o600))
	d.check(os.Rename(filepath.Join(dir, "db"), filepath.Join(work, "db")))
	d.start("a")
	err = <-d.ctl["a"].done
	delete(d.ctl, "a")
	if err == nil || !recovery.Interrupted(dir) {
		t.Fatalf("a start between the renames: %v", err)
	}
	if disk, ok := errors.AsType[*node.DiskError](err); !ok || !strings.HasPrefix(disk.Hint, "keep its data directory") {
		t.Errorf("a node refused without a quorum's confirmation does not advise to keep its disk: %#v", disk)
	}
	if resumed, err := recovery.Resume(dir); err != nil || resumed != result {
		t.Fatalf("resumed %+v, want %+v: %v", resumed, result, err)
	}
	d.start("a")
	d.ready("a")
	d.expect("u", map[string]string{"k": "v"})
}

// TestRecoverSkipsDamagedCopy damages the newest copy of one table.
func TestRecoverSkipsDamagedCopy(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	var id api.TableID
	for _, name := range []string{"u", "t"} {
		id = d.create(name, 0).ID
		d.put(name, "k", "v")
		_, err := d.cl.CheckTable(t.Context(), name) // every disk has the row
		d.check(err)
	}
	d.kill("b")
	d.put("t", "later", "v")
	d.kill("c")
	d.kill("a")
	d.setOnDisk("a", append(store.GroupKey(uint64(id), table.SubRow), "damaged"...))

	p := d.plan("a", "b")
	defer p.Close()
	if got := p.Tables[0]; len(got.Unreadable) != 1 || got.Copy == nil || got.Copy.Node != "b" || p.Tables[1].Copy.Rows != 1 {
		t.Errorf("the tables are %+v", p.Tables)
	}
}

// setOnDisk gives a key an empty value in the database of a stopped node.
func (d dataset) setOnDisk(id string, key []byte) {
	d.t.Helper()
	db, err := store.Open(filepath.Join(d.dir, id, "db"), store.Options{})
	d.check(err)
	b := db.NewBatch()
	b.Set(key, nil)
	d.check(errors.Join(b.Commit(true), db.Close()))
}

func TestFirstReplicaOfNewTableIsNotCalledUnfilled(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	id := d.create("t", 0).ID
	d.kill("a")
	d.setOnDisk("a", store.GroupKey(uint64(id), store.SubPartial)) // as before the owner's first heartbeat
	p := d.plan("a")
	defer p.Close()
	if p.Tables[0].Copy.Filling {
		t.Error("the report says that most rows may be missing")
	}
}
