package owner_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/rafthost"
)

// A quarantined replica serves nothing, hands its table over and is no hand-over target. Its
// replacement is not quarantined.
func TestQuarantinedReplicaServesNothing(t *testing.T) {
	fenced, alone := "", true // no other may take the table
	c := newClusterWith(t, owner.Options{IsQuarantined: func(_ api.TableID, node string) bool { return node == fenced || alone }})
	a := c.open("a")
	_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "v"))
	c.check(err)
	if err = a.tables.Quarantine(t.Context(), table, 99); !errors.Is(err, rafthost.ErrNoGroup) {
		t.Errorf("of another replica: %v", err)
	}
	if len(a.tables.Quarantined()) != 0 {
		t.Error("a replica is quarantined")
	}
	fenced = "a"
	c.check(a.tables.Quarantine(t.Context(), table, 11))
	if !a.quarantinedAfterCrash() {
		t.Error("a crash lifts the quarantine")
	}
	c.check(a.tables.Quarantine(t.Context(), table, 11)) // again
	if f := a.tables.Quarantined(); len(f) != 1 || f[0].Name != "orders" {
		t.Errorf("quarantined: %+v", f)
	}
	for _, op := range []api.Op{api.OpGet, api.OpPut} {
		_, err = a.tables.Execute(t.Context(), table, request(op, "k", "v"))
		if e := c.code("a request that nobody can serve", err, api.CodeNoOwner); !strings.Contains(e.Message, "on node a differs from the others") {
			t.Errorf("the message is %s", e.Message)
		}
	}
	alone = false
	owns := func() *node {
		for _, n := range c.nodes {
			if n.owns() {
				return n
			}
		}
		return nil
	}
	c.startMaintenance()
	c.await("another owns the table", func() bool { n := owns(); return n != nil && n != a })
	local := request(api.OpGet, "k", "")
	local.Local = true
	_, err = a.tables.Execute(t.Context(), table, local)
	c.code("a local read", err, api.CodeNotReady)
	c.await("b serves the local read", func() bool { // a and c can commit without it
		_, err = c.nodes["b"].tables.Execute(t.Context(), table, local)
		return err == nil
	})
	if err = owns().tables.HandOver(t.Context(), table, "a"); !errors.Is(err, owner.ErrBehind) {
		t.Errorf("a hand-over: %v", err)
	}

	c.check(a.tables.Drop(t.Context(), table))
	if len(a.tables.Quarantined()) != 0 {
		t.Error("a removed replica is quarantined")
	}
	moved := info(table)
	moved.Replicas[0].ID = 14
	c.check(a.tables.Open(t.Context(), moved))
	if len(a.tables.Quarantined()) != 0 {
		t.Error("the new replica is quarantined")
	}
}

// quarantinedAfterCrash reports whether a power cut now would leave the quarantine on the disk.
func (n *node) quarantinedAfterCrash() bool {
	n.cluster.Helper()
	db, err := store.Open("db", store.Options{FS: n.fs.CrashClone(vfs.CrashCloneCfg{})})
	n.cluster.check(err)
	_, found, err := db.Get(store.QuarantineKey(uint64(table)))
	n.cluster.check(errors.Join(err, db.Close()))
	return found
}
